//! The error for settings that are not valid.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::escaped::Escaped;

const MAX_GIVEN_CHARS: usize = 400;

/// A name, an option or another setting is not valid. Nothing was sent.
#[derive(Clone, Eq, thiserror::Error)]
#[error("{}", self.message_with(|name| name))]
pub struct ConfigError {
    setting: &'static str,
    message: Vec<Part>,
}

/// A part of a message. The names of settings are kept separate, so that `message_with` can replace them.
#[derive(Clone, PartialEq, Eq)]
enum Part {
    Setting(&'static str),
    Text(String),
}

impl ConfigError {
    /// The error that says: `setting` must be `expected`, but it was `given`.
    pub fn new(setting: &'static str, expected: &'static str, given: impl fmt::Display) -> Self {
        // `given` may explain its quote, so it has room for more than that.
        let given: String = given.to_string().chars().take(MAX_GIVEN_CHARS).collect();
        Self::because(setting, format_args!("must be {expected}, not {given}"))
    }

    /// The message is the name of the setting, followed by `fault`.
    pub(crate) fn because(setting: &'static str, fault: impl fmt::Display) -> Self {
        Self { setting, message: vec![Part::Setting(setting), Part::Text(format!(" {fault}"))] }
    }

    /// The address of a server is not valid.
    pub(crate) fn of_address(cause: impl fmt::Display) -> Self {
        Self { setting: "address", message: vec![Part::Text(format!("invalid address: {cause}"))] }
    }

    /// Returns an error for the first duration that is out of range.
    ///
    /// Each rule is `(setting, value, allowed range, the range in words)`. In those words, backticks enclose the names
    /// of other settings.
    pub(crate) fn check(
        rules: impl IntoIterator<
            Item = (&'static str, Duration, RangeInclusive<Duration>, &'static str),
        >,
    ) -> Result<(), Self> {
        let broken = rules.into_iter().find(|(_, given, allowed, _)| !allowed.contains(given));
        let Some((setting, given, _, expected)) = broken else { return Ok(()) };
        let mut error = Self::because(setting, "must be ");
        for (at, part) in expected.split('`').enumerate() {
            error.message.push(if at % 2 == 1 {
                Part::Setting(part)
            } else {
                Part::Text(part.into())
            });
        }
        error.message.push(Part::Text(format!(", not {given:?}")));
        Err(error)
    }

    /// Which setting it was: `"lease"`, for example.
    pub fn setting(&self) -> &'static str {
        self.setting
    }

    /// The message for a program that has its own names for the settings, such as flags. `rename` gets each setting that
    /// the message names, as in "lease must be at most `hold_at_most`". All other text stays as it is.
    pub fn message_with<N: fmt::Display>(&self, rename: impl Fn(&'static str) -> N) -> String {
        let parts = self.message.iter().map(|part| match part {
            Part::Setting(name) => rename(name).to_string(),
            Part::Text(text) => Escaped(text).to_string(),
        });
        parts.collect()
    }
}

impl PartialEq for ConfigError {
    fn eq(&self, other: &Self) -> bool {
        self.setting == other.setting && self.to_string() == other.to_string()
    }
}

debug_as_display!(ConfigError);
