//! The whole data of a server as a value, to be compared and printed.

use std::collections::BTreeMap;
use std::fmt;

use crate::store::{self, Store};

/// Every key that exists, with its value and expiry.
///
/// Two snapshots are equal if no command can tell the data apart.
pub type Snapshot = BTreeMap<Bytes, Item>;

/// A string of bytes that prints as text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bytes(pub Vec<u8>);

/// The value of a key, and when it expires.
#[derive(Debug, Clone, PartialEq)]
pub struct Item {
    /// The value.
    pub value: Value,
    /// The last millisecond in which the key exists, counted from the Unix epoch; `None` if it does not expire.
    pub expires_ms: Option<i64>,
}

/// A value of one of the types that a server knows.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A string.
    String(Bytes),
    /// A hash: fields and their values.
    Hash(BTreeMap<Bytes, Bytes>),
    /// A sorted set: members and their scores.
    SortedSet(BTreeMap<Bytes, f64>),
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }
}

pub(crate) fn of(store: &Store) -> Snapshot {
    let item = |(key, entry): (&Vec<u8>, &store::Entry)| {
        let item = Item { value: value(&entry.value), expires_ms: entry.expires_ms };
        (Bytes(key.clone()), item)
    };
    store.live().map(item).collect()
}

fn value(value: &store::StoredValue) -> Value {
    match value {
        store::StoredValue::Text(text) => Value::String(Bytes(text.clone())),
        store::StoredValue::Hash(hash) => {
            let fields = hash.iter().map(|(field, value)| (&**field, &**value));
            Value::Hash(fields.map(|(field, value)| (field.into(), value.into())).collect())
        }
        store::StoredValue::SortedSet(set) => {
            let members = set.members().iter();
            Value::SortedSet(members.map(|(score, member)| ((&**member).into(), *score)).collect())
        }
    }
}

/// The reverse of [`value`].
pub(crate) fn stored(value: &Value) -> store::StoredValue {
    match value {
        Value::String(text) => store::StoredValue::Text(text.0.clone()),
        Value::Hash(fields) => {
            let fields = fields.iter().map(|(field, value)| (field.0.clone(), value.0.clone()));
            store::StoredValue::Hash(fields.collect())
        }
        Value::SortedSet(members) => {
            let mut set = store::SortedSet::default();
            for (member, score) in members {
                set.insert(&member.0, *score);
            }
            store::StoredValue::SortedSet(set)
        }
    }
}
