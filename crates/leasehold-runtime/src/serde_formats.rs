//! Options and owners in configuration files. The modules are for `#[serde(with = …)]`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::options::LockOptions;
use crate::owner::Owner;

/// Each option is a field of the same name, and all are optional. An unknown field is an error, and so is an option that
/// a lock would refuse.
///
/// ```toml
/// lease = "10s"              # or: fixed = "10s"
/// hold_at_most = "1h 30m"    # or "forever"
/// hold_at_least = "500ms"
/// max_wait = "forever"
/// max_waiters = 50
/// label = "nightly invoices"
/// class = "batch"
/// wait_replicas = { count = 1, within = "2s" }
/// ```
impl<'de> Deserialize<'de> for LockOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Fields::deserialize(deserializer)?;
        if fields.lease.is_some() && fields.fixed.is_some() {
            return Err(Error::custom("lease and fixed exclude each other"));
        }
        let mut options = Self { max_wait: fields.max_wait, ..Self::default() };
        if let Some(lease) = fields.lease {
            options = options.lease(lease);
        }
        if let Some(fixed) = fields.fixed {
            options = options.fixed(fixed);
        }
        options = match fields.hold_at_most {
            Some(DurationText(Some(most))) => options.hold_at_most(most),
            Some(DurationText(None)) => options.hold_forever(),
            None => options,
        };
        if let Some(hold_at_least) = fields.hold_at_least {
            options = options.hold_at_least(hold_at_least);
        }
        if let Some(max_waiters) = fields.max_waiters {
            options = options.max_waiters(max_waiters);
        }
        if let Some(label) = fields.label {
            options = options.label(label);
        }
        if let Some(class) = fields.class {
            options = options.class(intern(class));
        }
        if let Some(ReplicasTable { count, within }) = fields.wait_replicas {
            options = options.wait_replicas(count, within);
        }
        options.validate().map_err(Error::custom)?;
        Ok(options)
    }
}

/// Omits unset options whose defaults adapt to other options, so that they still adapt after a round trip.
impl Serialize for LockOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let given = self.given;
        let defaults = Self::default();
        let fields = Fields {
            lease: (given.lease && self.renewed).then_some(self.lease),
            fixed: (!self.renewed).then_some(self.lease),
            hold_at_most: given.hold_at_most.then_some(DurationText(self.hold_at_most)),
            hold_at_least: Some(self.hold_at_least).filter(|least| !least.is_zero()),
            max_wait: self.max_wait,
            max_waiters: self.max_waiters,
            label: Some(self.label.clone()).filter(|label| *label != defaults.label),
            class: (self.class != defaults.class).then(|| self.class.to_owned()),
            wait_replicas: self.replicas.map(|replicas| ReplicasTable {
                count: replicas.count,
                within: given.replicas_within.then_some(replicas.within),
            }),
        };
        fields.serialize(serializer)
    }
}

/// The serialized form of [`LockOptions`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "the options of a lock")]
struct Fields {
    #[serde(with = "optional", skip_serializing_if = "Option::is_none")]
    lease: Option<Duration>,
    #[serde(with = "optional", skip_serializing_if = "Option::is_none")]
    fixed: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hold_at_most: Option<DurationText>,
    #[serde(with = "optional", skip_serializing_if = "Option::is_none")]
    hold_at_least: Option<Duration>,
    #[serde(with = "wait", default = "usual_wait")]
    max_wait: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_waiters: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    wait_replicas: Option<ReplicasTable>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Replicas", deny_unknown_fields, expecting = "a table with a count of replicas")]
struct ReplicasTable {
    count: u32,
    #[serde(with = "optional", default, skip_serializing_if = "Option::is_none")]
    within: Option<Duration>,
}

fn usual_wait() -> Option<Duration> {
    LockOptions::default().max_wait
}

/// Interns a metrics class as a `&'static str`. Each distinct class is leaked once, however often a file is read.
fn intern(class: String) -> &'static str {
    static CLASSES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut classes = CLASSES.lock().unwrap_or_else(PoisonError::into_inner);
    let kept = classes.get(&*class).copied().unwrap_or_else(|| class.leak());
    classes.insert(kept);
    kept
}

impl Serialize for Owner {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Owner {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(Error::custom)
    }
}

/// A duration as text, or `None` for `forever`.
struct DurationText(Option<Duration>);

impl DurationText {
    fn finite<E: Error>(self) -> Result<Duration, E> {
        self.0.ok_or_else(|| E::custom("this duration cannot be forever"))
    }
}

impl Serialize for DurationText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(duration) => serializer.collect_str(&humantime::format_duration(duration)),
            None => serializer.serialize_str("forever"),
        }
    }
}

impl<'de> Deserialize<'de> for DurationText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Self(None))
    }
}

impl Visitor<'_> for DurationText {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration with a unit, such as \"30s\" or \"1h 30m\"")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self, E> {
        let invalid = |why: &dyn fmt::Display| E::custom(format!("{text:?} is no duration: {why}"));
        match humantime::parse_duration(text) {
            _ if text == "forever" => Ok(Self(None)),
            Ok(_) if text.contains('M') => Err(invalid(&"M would be months; minutes are m")),
            Ok(duration) => Ok(Self(Some(duration))),
            Err(error) => Err(invalid(&error)),
        }
    }
}

/// Defines a module for `#[serde(with = …)]`: a type, and how it is converted to and from the type in the file.
macro_rules! with {
    ($(#[$doc:meta])* $name:ident: $type:ty as $format:ty, $write:expr, $read:expr) => {
        $(#[$doc])*
        pub mod $name {
            use super::{Deserialize, Deserializer, Duration, Serialize, Serializer, DurationText};

            pub fn serialize<S: Serializer>(value: &$type, to: S) -> Result<S::Ok, S::Error> {
                let write: fn($type) -> $format = $write;
                write(*value).serialize(to)
            }

            pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<$type, D::Error> {
                let read: fn($format) -> Result<$type, D::Error> = $read;
                read(<$format>::deserialize(from)?)
            }
        }
    };
}

with! {
    /// A duration.
    duration: Duration as DurationText, |it| DurationText(Some(it)), DurationText::finite
}

with! {
    /// A duration that may be missing.
    optional: Option<Duration> as Option<DurationText>,
    |it| it.map(|it| DurationText(Some(it))), |it| it.map(DurationText::finite).transpose()
}

with! {
    /// A duration, or `forever`.
    wait: Option<Duration> as DurationText, DurationText, |it| Ok(it.0)
}
