//! A map of shared values that forgets those which are no longer used.
//!
//! A session keeps some state for each server. Servers come and go, so a plain map would grow for ever. Each insertion
//! therefore removes the values to which only the map refers. A value in use is never removed, so all its users share it.

use std::hash::Hash;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::sync::Mutex;

pub(crate) struct PruningMap<K, V>(Mutex<FxHashMap<K, Arc<V>>>);

impl<K: Clone + Eq + Hash, V> PruningMap<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<Arc<V>> {
        self.0.lock().get(key).cloned()
    }

    /// Returns the value for `key`. If there is none, calls `create` while the map is locked.
    pub(crate) fn get_or_insert_with(&self, key: &K, create: impl FnOnce() -> Arc<V>) -> Arc<V> {
        let mut values = self.0.lock();
        if let Some(value) = values.get(key) {
            return value.clone();
        }
        values.retain(|_, value| Arc::strong_count(value) > 1);
        let value = create();
        values.insert(key.clone(), value.clone());
        value
    }
}

impl<K, V> Default for PruningMap<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insertion_removes_only_unused_values() {
        loom::model(|| {
            let map = PruningMap::default();
            let used = map.get_or_insert_with(&"used", || Arc::new(1));
            map.get_or_insert_with(&"unused", || Arc::new(2));
            assert_eq!(map.get_or_insert_with(&"used", || Arc::new(3)), used);
            assert_eq!(map.get(&"unused"), Some(Arc::new(2)));

            map.get_or_insert_with(&"new", || Arc::new(4));
            assert_eq!(map.get(&"unused"), None);
            assert_eq!(map.get(&"used"), Some(used));
        });
    }
}
