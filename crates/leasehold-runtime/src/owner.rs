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

    /// An owner with a name of your choice, such as `job-42`. Use it only to adopt or re-enter a hold that an earlier
    /// version has stored under this name. It also reads what [`Owner::as_str`] returns.
    ///
    /// **Processes that acquire a lock with the same name as their owner do not exclude each other.** So acquire new
    /// locks without an owner, and store the one that the guard has.
    ///
    /// # Errors
    /// [`ConfigError`] unless the name has 1 to 128 characters of `A-Z a-z 0-9 . _ -`.
    #[deprecated(
        note = "only for holds that an earlier version stored under a name: jobs that use the same name do not \
                exclude each other. Store `guard.owner().as_str()`, and read it with `str::parse`"
    )]
    pub fn parse(name: &str) -> Result<Self, ConfigError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !(1..=128).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err(refused("1 to 128 characters of A-Z a-z 0-9 . _ -", name));
        }
        Ok(Self(name.into()))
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

/// Reads what [`Owner::as_str`] returned for a random owner.
impl FromStr for Owner {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let lower = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if text.len() != 32 || !text.bytes().all(lower) || Uuid::try_parse(text).is_err() {
            return Err(refused("what Owner::as_str returned for a random owner", text));
        }
        Ok(Self(text.into()))
    }
}

/// I19: the error does not repeat the text, which may be a secret.
fn refused(expected: &'static str, text: &str) -> ConfigError {
    ConfigError::new("owner", expected, format!("another text of {} bytes", text.len()))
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
    #[expect(deprecated, reason = "the subject of this test")]
    fn only_the_deprecated_function_accepts_a_name() {
        for name in ["job-42", "a", "A.b_9", &"x".repeat(128)] {
            assert_eq!(Owner::parse(name).unwrap().as_str(), name);
            assert!(name.parse::<Owner>().is_err(), "{name}");
        }
        let random = Owner::new();
        assert_eq!(Owner::parse(random.as_str()).unwrap(), random);
        for text in ["", "secret|b", "secret b", "secreté", &"x".repeat(129)] {
            let error = Owner::parse(text).unwrap_err();
            assert!(error.setting() == "owner" && !error.to_string().contains("secret"), "{error}");
        }
    }
}
