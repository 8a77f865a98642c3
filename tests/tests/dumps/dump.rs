//! Reads the files in `tests/upgrade/dumps`.
//!
//! A dump has one JSON value on each line. The first has the server's time and ids, the subscribed inboxes, and the owners and
//! tokens that the release has reported. Each other line is `[key, type, expiry in ms, value]`. Bytes that are not printable are
//! escaped, as in `\xFF`.
//!
//! The suite loads a dump into a `TestServer` and moves the clock to the dump's time. That clock only moves forward, so the time of
//! each dump is in the year 2100. Each check lists the releases and the keys that it covers. The suite fails if a dump has a key
//! that no check lists, or lacks one that a check lists.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold::Owner;
use serde_json::Value;

/// The releases that have a dump, the oldest first.
pub(crate) const RELEASES: [&str; 9] = [
    "b6eb8b7", "9957db0", "d29e679", "cd3ea2e", "aba374c", "2f94ae4", "92bc753", "1eaa71d",
    "a758d6e",
];

/// What every key begins with.
pub(crate) const PREFIX: &str = "app:lh1:";

pub(crate) struct Dump {
    pub(crate) release: &'static str,
    header: Value,
    /// By their escaped names.
    pub(crate) keys: BTreeMap<String, Key>,
}

pub(crate) struct Key {
    pub(crate) kind: String,
    pub(crate) expires_ms: Option<u64>,
    pub(crate) value: Value,
}

pub(crate) fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/dumps")
}

impl Dump {
    pub(crate) fn read(release: &'static str) -> Self {
        let text =
            std::fs::read_to_string(folder().join(format!("{release}.jsonl"))).expect("a dump");
        let (header, keys) = text.split_once('\n').expect("a header");
        let key = |line| {
            let (name, kind, expires_ms, value) = serde_json::from_str(line).expect("a key");
            (name, Key { kind, expires_ms, value })
        };
        let header = serde_json::from_str(header).expect("a header");
        Self { release, header, keys: keys.lines().map(key).collect() }
    }

    /// Whether this dump is of `release` or of a later one.
    pub(crate) fn is_since(&self, release: &str) -> bool {
        position(self.release) >= position(release)
    }

    pub(crate) fn time(&self) -> Duration {
        Duration::from_micros(self.header["time_us"].as_u64().expect("a time"))
    }

    /// A field that `INFO` has shown.
    pub(crate) fn info(&self, field: &str) -> &str {
        self.header[field].as_str().expect("a field of INFO")
    }

    /// The channels that had a subscriber.
    pub(crate) fn inboxes(&self) -> Vec<String> {
        serde_json::from_value(self.header["inboxes"].clone()).expect("channels")
    }

    /// The process that has stored the records.
    pub(crate) fn pid(&self) -> u32 {
        serde_json::from_value(self.header["pid"].clone()).expect("a process id")
    }

    /// The owner that the release has reported for this hold.
    pub(crate) fn owner(&self, hold: &str) -> Owner {
        self.header["holds"][hold]["owner"].as_str().expect("a hold").parse().expect("an owner")
    }

    /// The fencing token that the release has reported for this hold. Permits have none.
    pub(crate) fn token(&self, hold: &str) -> Option<u64> {
        self.header["holds"].get(hold).expect("a hold")["token"].as_u64()
    }

    /// The fields of a hash, or the members of a sorted set with their scores. They are still escaped.
    pub(crate) fn pairs(&self, key: &str) -> BTreeMap<String, String> {
        serde_json::from_value(self.keys[&format!("{PREFIX}{key}")].value.clone()).expect("pairs")
    }
}

pub(crate) fn position(release: &str) -> usize {
    RELEASES.iter().position(|it| *it == release).expect("a release that has a dump")
}
