//! The data of a server, read in place.

use std::fmt;
use std::sync::MutexGuard;

use crate::database::Database;
use crate::store::{Hash, SortedSet, StoredValue};

/// The data of a [`Server`](crate::Server), without what has expired. Reading it copies nothing, unlike a
/// [`Snapshot`](crate::Snapshot).
///
/// A key that does not exist is empty, and so is one that holds a value of another type.
pub struct Data<'a>(MutexGuard<'a, Database>);

impl<'a> Data<'a> {
    pub(crate) fn new(database: MutexGuard<'a, Database>) -> Self {
        Self(database)
    }

    /// The keys without an expiry.
    pub fn lasting_keys(&self) -> impl Iterator<Item = &[u8]> {
        let lasting = self.0.store.live().filter(|(_, entry)| entry.expires_ms.is_none());
        lasting.map(|(key, _)| &**key)
    }

    /// Whether a key exists. For leasehold's simulation only.
    #[doc(hidden)]
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.0.store.value(key).is_some()
    }

    /// Whether a script would learn that a channel has no subscriber. For leasehold's simulation only.
    #[doc(hidden)]
    #[must_use]
    pub fn shows_no_subscriber(&self, channel: &[u8]) -> bool {
        self.0.channels.count(channel) == 0 && !self.0.forbids(b"pubsub")
    }

    /// The fields of a hash and their values.
    pub fn fields(&self, key: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.hash(key).into_iter().flatten().map(|(field, value)| (&**field, &**value))
    }

    /// The value of one field of a hash.
    #[must_use]
    pub fn field(&self, key: &[u8], field: &[u8]) -> Option<&[u8]> {
        self.hash(key)?.get(field).map(Vec::as_slice)
    }

    /// The members of a sorted set and their scores, the lowest first.
    pub fn members(&self, key: &[u8]) -> impl Iterator<Item = (&[u8], f64)> {
        let members = self.sorted_set(key).map_or(&[][..], SortedSet::members);
        members.iter().map(|(score, member)| (&**member, *score))
    }

    /// The score of one member of a sorted set.
    #[must_use]
    pub fn score(&self, key: &[u8], member: &[u8]) -> Option<f64> {
        self.sorted_set(key)?.score(member)
    }

    fn hash(&self, key: &[u8]) -> Option<&Hash> {
        let StoredValue::Hash(hash) = self.0.store.value(key)? else { return None };
        Some(hash)
    }

    fn sorted_set(&self, key: &[u8]) -> Option<&SortedSet> {
        let StoredValue::SortedSet(set) = self.0.store.value(key)? else { return None };
        Some(set)
    }
}

impl fmt::Debug for Data<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Data").field(&self.0.store).finish()
    }
}
