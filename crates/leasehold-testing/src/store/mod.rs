//! The data: keys with values of three types, and their expiry.

mod sorted_set;

use indexmap::IndexMap;
use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::error::Error;
pub(crate) use sorted_set::{Bound, SortedSet};

/// A string of Redis: any bytes.
pub(crate) type Text = Vec<u8>;

/// Keeps the order in which fields were added, as small hashes of Redis do.
pub(crate) type Hash = IndexMap<Vec<u8>, Vec<u8>, FxBuildHasher>;

/// The value of a key.
#[derive(Debug)]
pub(crate) enum StoredValue {
    Text(Text),
    Hash(Hash),
    SortedSet(SortedSet),
}

/// A value and when it expires.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) value: StoredValue,
    /// Milliseconds since the Unix epoch. The key still exists in that millisecond, and no longer in the next.
    pub(crate) expires_ms: Option<i64>,
}

/// The keys of one server.
///
/// An expired key is removed when a command touches it, so a clock that steps back revives the keys that nobody has
/// touched since. [`Store::remove_expired`] removes all of them, like the background task of a real server.
#[derive(Debug, Default)]
pub(crate) struct Store {
    entries: FxHashMap<Vec<u8>, Entry>,
    now_us: i64,
    has_changed: bool,
    /// When the next key expires, as of the last call of [`Store::take_change`].
    next_expiry_ms: i64,
}

impl Store {
    pub(crate) fn now_us(&self) -> i64 {
        self.now_us
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.now_us / 1000
    }

    pub(crate) fn set_now_us(&mut self, now_us: i64) {
        // A clock that steps back may revive keys.
        self.has_changed |= now_us / 1000 < self.now_ms();
        self.now_us = now_us;
    }

    /// Whether the data has changed since the last call: by a command, or because a key has expired.
    pub(crate) fn take_change(&mut self) -> bool {
        let changed = std::mem::take(&mut self.has_changed) || self.now_ms() > self.next_expiry_ms;
        if changed {
            let expiries = self.live().filter_map(|(_, entry)| entry.expires_ms);
            self.next_expiry_ms = expiries.min().unwrap_or(i64::MAX);
        }
        changed
    }

    /// The live entry of a key.
    pub(crate) fn entry(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let now_ms = self.now_ms();
        if self.entries.get(key)?.is_expired(now_ms) {
            self.entries.remove(key);
            return None;
        }
        self.entries.get_mut(key)
    }

    /// Replaces whatever the key held, its expiry included.
    pub(crate) fn set(&mut self, key: &[u8], value: StoredValue, expires_ms: Option<i64>) {
        self.has_changed = true;
        self.entries.insert(key.to_vec(), Entry { value, expires_ms });
    }

    /// Returns whether the key exists. An expiry that has been reached deletes it at once, although a key that has one
    /// lives on in its last millisecond.
    pub(crate) fn expire_at(&mut self, key: &[u8], expires_ms: i64) -> bool {
        let now_ms = self.now_ms();
        let Some(entry) = self.entry(key) else { return false };
        entry.expires_ms = Some(expires_ms);
        if expires_ms <= now_ms {
            self.entries.remove(key);
        }
        self.has_changed = true;
        true
    }

    /// Removes the expiry of a key. Returns whether it had one.
    pub(crate) fn persist(&mut self, key: &[u8]) -> bool {
        let had_expiry = self.entry(key).and_then(|entry| entry.expires_ms.take()).is_some();
        self.has_changed |= had_expiry;
        had_expiry
    }

    /// Returns whether the key existed.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        self.has_changed = true;
        let now_ms = self.now_ms();
        self.entries.remove(key).is_some_and(|entry| !entry.is_expired(now_ms))
    }

    /// The value of a key, if there is one; an error if it has another type.
    pub(crate) fn read<T: Typed>(&mut self, key: &[u8]) -> Result<Option<&T>, Error> {
        let Some(entry) = self.entry(key) else { return Ok(None) };
        Ok(Some(T::of(&mut entry.value).ok_or(Error::WrongType)?))
    }

    /// Adds to the collection at a key, which is created if it does not exist.
    pub(crate) fn add_to<T: Typed, R>(
        &mut self,
        key: &[u8],
        add: impl FnOnce(&mut T) -> R,
    ) -> Result<R, Error> {
        self.has_changed = true;
        if self.entry(key).is_none() {
            self.set(key, T::empty(), None);
        }
        let value = &mut self.entry(key).expect("it exists by now").value;
        T::of(value).map(add).ok_or(Error::WrongType)
    }

    /// Takes from the collection at a key; an emptied collection ceases to exist. Returns the number that `take`
    /// returns, zero if the key does not exist.
    pub(crate) fn take_from<T: Typed>(
        &mut self,
        key: &[u8],
        take: impl FnOnce(&mut T) -> usize,
    ) -> Result<usize, Error> {
        let Some(entry) = self.entry(key) else { return Ok(0) };
        let taken = T::of(&mut entry.value).map(take).ok_or(Error::WrongType)?;
        if entry.value.is_empty() {
            self.entries.remove(key);
        }
        self.has_changed |= taken > 0;
        Ok(taken)
    }

    /// The value of a live key, to look at.
    pub(crate) fn value(&self, key: &[u8]) -> Option<&StoredValue> {
        let now_ms = self.now_ms();
        let entry = self.entries.get(key).filter(|entry| !entry.is_expired(now_ms));
        entry.map(|entry| &entry.value)
    }

    /// Every live key, in no particular order.
    pub(crate) fn live(&self) -> impl Iterator<Item = (&Vec<u8>, &Entry)> {
        let now_ms = self.now_ms();
        self.entries.iter().filter(move |(_, entry)| !entry.is_expired(now_ms))
    }

    pub(crate) fn clear(&mut self) {
        self.has_changed = true;
        self.entries.clear();
    }

    pub(crate) fn remove_expired(&mut self) {
        let now_ms = self.now_ms();
        self.entries.retain(|_, entry| !entry.is_expired(now_ms));
    }
}

impl Entry {
    fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| now_ms > expires_ms)
    }
}

impl StoredValue {
    fn is_empty(&self) -> bool {
        match self {
            Self::Text(_) => false,
            Self::Hash(hash) => hash.is_empty(),
            Self::SortedSet(set) => set.is_empty(),
        }
    }
}

/// A type of value.
pub(crate) trait Typed {
    /// The value as this type, if it is of this type.
    fn of(value: &mut StoredValue) -> Option<&mut Self>;

    fn empty() -> StoredValue;
}

macro_rules! typed {
    ($type:ty, $variant:ident) => {
        impl Typed for $type {
            fn of(value: &mut StoredValue) -> Option<&mut Self> {
                if let StoredValue::$variant(found) = value { Some(found) } else { None }
            }

            fn empty() -> StoredValue {
                StoredValue::$variant(Default::default())
            }
        }
    };
}

typed!(Text, Text);
typed!(Hash, Hash);
typed!(SortedSet, SortedSet);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_key_counts_as_a_change() {
        let mut store = Store::default();
        store.set(b"key", StoredValue::Text(Text::new()), Some(5));
        assert!(store.take_change());
        store.set_now_us(5_999);
        assert!(!store.take_change());
        store.set_now_us(6_000);
        assert!(store.take_change());
        assert!(!store.take_change());
    }
}
