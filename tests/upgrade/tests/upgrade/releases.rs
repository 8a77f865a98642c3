//! The programs and documents of earlier releases.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The exit status of `scripts/build-releases` if git does not have the releases.
const NO_HISTORY: i32 = 69;

pub(crate) struct Releases {
    /// The client, built against the last release.
    pub(crate) last: PathBuf,
    /// The client of the first release.
    pub(crate) first: PathBuf,
    /// The page of the last release's guide that has the ACL rule.
    pub(crate) operations: String,
}

impl Releases {
    /// Builds the clients once. Without the git history, it says that the suite is skipped and returns `None`.
    pub(crate) fn get() -> Option<&'static Self> {
        static RELEASES: OnceLock<Option<Releases>> = OnceLock::new();
        RELEASES.get_or_init(Self::build).as_ref()
    }

    fn build() -> Option<Self> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/build-releases");
        let built = Command::new(script).output().expect("bash");
        let said = String::from_utf8_lossy(&built.stderr);
        if built.status.code() == Some(NO_HISTORY) {
            // The test harness would hide the output of `eprintln!`.
            write!(std::io::stderr(), "skipped: the suite upgrade. {said}").expect("stderr");
            return None;
        }
        assert!(built.status.success(), "{said}");
        let printed = String::from_utf8(built.stdout).expect("paths");
        let [last, first, sources] = printed.lines().collect::<Vec<_>>()[..] else {
            panic!("{printed}")
        };
        let page = Path::new(sources).join("crates/leasehold/src/guide/operations.md");
        let operations = std::fs::read_to_string(page).expect("the guide of the release");
        Some(Self { last: last.into(), first: first.into(), operations })
    }
}
