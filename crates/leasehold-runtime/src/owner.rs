//! Owners of locks.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use uuid::Uuid;

use crate::config_error::ConfigError;
use crate::random::new_id;

/// The owner of a lock, as a value: it can acquire the lock again while it holds it.
///
/// Tasks and threads are not owners, because futures move between threads and jobs between processes. Pass a guard's
/// owner to a function that acquires the same lock again (`mutex.by(&owner)`). Store it, or send it to another process,
/// to continue the hold there (`mutex.adopt(&owner)`).
///
/// Everybody who knows an owner can acquire or adopt its locks, so `Debug` does not print it. It consists of 122 random
/// bits, and [`str::parse`] accepts no other text, so two jobs never share an owner by accident. With the feature
/// `serde`, it is that text.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Owner(Arc<str>);

impl Owner {
    /// A new owner.
    pub fn new() -> Self {
        Self(new_id().into())
    }

    /// The default owner of an acquisition: its uuid, which is as random and as secret as the result of `Owner::new`.
    pub(crate) fn of(acquisition: &str) -> Self {
        Self(acquisition.into())
    }

    /// The owner as text, to store it or send it to another process. [`str::parse`] reads it back.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for Owner {
    fn default() -> Self {
        Self::new()
    }
}

/// Reads what [`Owner::as_str`] returned.
impl FromStr for Owner {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let lower = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if text.len() != 32 || !text.bytes().all(lower) || Uuid::try_parse(text).is_err() {
            // I19: the error does not repeat the text, which may be a secret.
            let given = format!("another text of {} bytes", text.len());
            return Err(ConfigError::new("owner", "what Owner::as_str returned", given));
        }
        Ok(Self(text.into()))
    }
}

impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Owner(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_survives_as_text_and_is_not_printed() {
        let owner = Owner::new();
        assert_eq!(owner.as_str().parse::<Owner>().unwrap(), owner);
        assert!(!format!("{owner:?}").contains(owner.as_str()));
    }

    #[test]
    fn name_is_refused_and_not_repeated() {
        let error = "secret-42".parse::<Owner>().unwrap_err();
        assert!(error.setting() == "owner" && !error.to_string().contains("secret"), "{error}");
    }
}
