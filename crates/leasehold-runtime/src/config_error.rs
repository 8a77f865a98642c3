//! The error for settings that are not valid.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A name, an option or another setting is not valid. Nothing was sent.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ConfigError {
    setting: &'static str,
    text: String,
}

impl ConfigError {
    /// For authors of primitives: `setting` must be `expected`, but it was `given`.
    pub fn new(setting: &'static str, expected: &'static str, given: impl fmt::Display) -> Self {
        Self::because(setting, format!("{setting} must be {expected}, not {given}"))
    }

    /// For a setting whose value is secret. `text` is the whole message.
    pub(crate) fn because(setting: &'static str, text: String) -> Self {
        Self { setting, text }
    }

    /// The address of a server is not valid.
    pub(crate) fn of_address(cause: impl fmt::Display) -> Self {
        Self::because("address", format!("invalid address: {cause}"))
    }

    /// Checks durations, each with its name, its bounds, and a description of them.
    pub(crate) fn check(
        rules: impl IntoIterator<
            Item = (&'static str, Duration, RangeInclusive<Duration>, &'static str),
        >,
    ) -> Result<(), Self> {
        let mut rules = rules.into_iter();
        match rules.find(|(_, given, allowed, _)| !allowed.contains(given)) {
            Some((name, given, _, expected)) => {
                Err(Self::new(name, expected, format!("{given:?}")))
            }
            None => Ok(()),
        }
    }

    /// Which setting it was: `"lease"`, for example.
    pub fn setting(&self) -> &'static str {
        self.setting
    }
}

debug_as_display!(ConfigError);
