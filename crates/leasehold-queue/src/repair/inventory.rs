//! The jobs that a scan has found, without their payloads. There can be millions.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::iter::from_fn;
use std::sync::Arc;

use leasehold_lua::queue::repair::ScannedJob;

/// A job's key and number.
pub(super) type Place = (Arc<str>, u64);

/// The time of a job's push, and a hash of its key and id. A repair changes numbers, so they don't identify a job.
pub(super) type Identity = (u64, u64);

pub(super) fn identity_of(job: &ScannedJob) -> Identity {
    (job.pushed_us, BuildHasherDefault::<DefaultHasher>::new().hash_one((&job.key, &job.id)))
}

/// A value for each job. The jobs of a key share its text.
pub(super) struct Inventory<T>(pub(super) BTreeMap<Place, T>);

impl<T> Inventory<T> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(super) fn insert(&mut self, key: String, number: u64, value: T) {
        let key = Arc::<str>::from(key);
        let known = self.0.range((key.clone(), 0)..=(key.clone(), u64::MAX)).next();
        let key = known.map_or(key, |((known, _), _)| known.clone());
        self.0.insert((key, number), value);
    }

    /// A number above those of all jobs.
    pub(super) fn next_number(&self) -> u64 {
        self.0.keys().map(|(_, number)| number + 1).max().unwrap_or(0)
    }
}

/// Sorts jobs that come with the times of their pushes: key by key, and the newest first.
///
/// Consecutive numbers keep their order, even if the clock was set back between them. Such runs are merged by time, because
/// pushes to an outdated entry get lower numbers than earlier pushes.
pub(super) fn newest_first(jobs: Inventory<u64>) -> impl Iterator<Item = Place> {
    let mut jobs = jobs.0.into_iter().peekable();
    let next_key = move || {
        let ((key, _), _) = jobs.peek()?.clone();
        let mut order: Vec<(u64, u64)> = Vec::new();
        while let Some(((_, number), pushed)) = jobs.next_if(|((next, _), _)| *next == key) {
            let predecessor = order.last().filter(|(_, last)| last + 1 == number);
            order.push((predecessor.map_or(pushed, |(time, _)| pushed.max(*time)), number));
        }
        order.sort_unstable();
        Some(order.into_iter().rev().map(move |(_, number)| (key.clone(), number)))
    };
    from_fn(next_key).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(jobs: &[(&str, u64, u64)]) -> Vec<u64> {
        let mut inventory = Inventory::new();
        for (key, number, pushed) in jobs {
            inventory.insert((*key).into(), *number, *pushed);
        }
        newest_first(inventory).map(|(_, number)| number).collect()
    }

    #[test]
    fn consecutive_numbers_outweigh_the_clock() {
        assert_eq!(sorted(&[("a", 1, 50), ("b", 4, 1), ("a", 2, 10), ("a", 3, 60)]), [3, 2, 1, 4]);
    }

    #[test]
    fn runs_are_merged_by_time() {
        assert_eq!(sorted(&[("a", 1, 10), ("a", 2, 30), ("a", 9, 20), ("a", 9, 20)]), [2, 9, 1]);
    }
}
