//! Names of locks.

use std::fmt;
use std::sync::Arc;

use crate::config_error::ConfigError;
use crate::escaped::escaped_except;

/// The longest name, in bytes.
pub const LONGEST_NAME: usize = 512;

/// The name of a lock: 1 to 512 bytes of any kind.
///
/// Prefer fine-grained names: `invoice:4711` rather than `invoices`, so that unrelated work does not wait. The kind of
/// lock is part of the key: a mutex and a semaphore of the same name are independent.
///
/// A name is validated where it is used (`Mutex::new`), so creating one cannot fail.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Name {
    group: Option<Arc<[u8]>>,
    name: Arc<[u8]>,
}

impl Name {
    /// A name on its own.
    pub fn new(name: impl AsRef<[u8]>) -> Self {
        Self { group: None, name: name.as_ref().into() }
    }

    /// A name in a group. All names of a group share a hash slot, so one call can acquire several of them. Keep
    /// groups small: one master handles all the load of a group, and its failure affects all of its locks. On a single
    /// server, groups make no difference to the load or the number of calls.
    pub fn in_group(group: impl AsRef<[u8]>, name: impl AsRef<[u8]>) -> Self {
        Self { group: Some(group.as_ref().into()), name: name.as_ref().into() }
    }

    /// The bytes of the name, without its group.
    pub fn as_bytes(&self) -> &[u8] {
        &self.name
    }

    /// The bytes of the group, if the name is in one.
    pub fn group(&self) -> Option<&[u8]> {
        self.group.as_deref()
    }

    /// Checks the length of name and group.
    ///
    /// # Errors
    /// [`ConfigError`] if one of them is empty or longer than 512 bytes.
    pub fn validate(&self) -> Result<(), ConfigError> {
        for part in [Some(&self.name), self.group.as_ref()].into_iter().flatten() {
            if part.is_empty() || part.len() > LONGEST_NAME {
                let given = format!("{} bytes", part.len());
                return Err(ConfigError::new("name", "1 to 512 bytes", given));
            }
        }
        Ok(())
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for Name {
    fn from(name: &T) -> Self {
        Self::new(name)
    }
}

/// A clone, which keeps the group.
impl From<&Self> for Name {
    fn from(name: &Self) -> Self {
        name.clone()
    }
}

impl From<String> for Name {
    fn from(name: String) -> Self {
        Self::new(name)
    }
}

impl From<Vec<u8>> for Name {
    fn from(name: Vec<u8>) -> Self {
        Self::new(name)
    }
}

/// Shows bytes that are not text as replacement characters.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(group) = &self.group {
            write!(f, "{}/", escaped_except(&String::from_utf8_lossy(group), &[]))?;
        }
        write!(f, "{}", escaped_except(&String::from_utf8_lossy(&self.name), &[]))
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Name({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_prints_on_one_line() {
        assert_eq!(Name::in_group("shop", "a\nb\0").to_string(), "shop/a\\nb\\0");
    }

    #[test]
    fn name_keeps_its_combining_marks() {
        assert_eq!(Name::in_group("ที่นี่", "नमस्ते").to_string(), "ที่นี่/नमस्ते");
    }
}
