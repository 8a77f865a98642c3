//! Arrivals whose callers got no result. Redis names the opener of a latch by the uuid of its call, so a caller that
//! repeats an arrival has to use the same uuid again.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use leasehold_runtime::engine::new_id;

/// A generation, the id of a job, and the uuid of a call.
type Entry = (u64, Vec<u8>, String);

/// The attempts of one handle that have failed or were dropped.
#[derive(Default)]
pub(crate) struct Attempts(Mutex<BTreeSet<Entry>>);

impl Attempts {
    /// Takes over an unfinished attempt of this job, or begins a new one. Only one caller has a uuid at a time, so only
    /// one can learn that it has opened the latch.
    pub(crate) fn begin(&self, generation: u64, id: &[u8]) -> Attempt<'_> {
        let mut entries = self.lock();
        // Attempts of earlier generations can't be repeated any more.
        *entries = entries.split_off(&(generation, Vec::new(), String::new()));
        let first = entries.range((generation, id.to_vec(), String::new())..).next();
        let earlier = first.filter(|it| it.0 == generation && it.1 == id).cloned();
        let is_repeat = earlier.as_ref().is_some_and(|it| entries.remove(it));
        let fresh = || (generation, id.to_vec(), new_id());
        Attempt { all: self, entry: earlier.unwrap_or_else(fresh), is_repeat, is_finished: false }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An arrival that is under way. Unless it is finished, dropping it leaves it to the next call for the same job.
pub(crate) struct Attempt<'a> {
    all: &'a Attempts,
    entry: Entry,
    /// Whether an earlier call may have counted with this uuid.
    pub(crate) is_repeat: bool,
    is_finished: bool,
}

impl Attempt<'_> {
    pub(crate) fn uuid(&self) -> &str {
        &self.entry.2
    }

    pub(crate) fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.all.lock().insert(std::mem::take(&mut self.entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_attempt_goes_to_one_repeat() {
        let attempts = Attempts::default();
        let uuid = attempts.begin(7, b"a").uuid().to_owned();
        assert_ne!(attempts.begin(7, b"b").uuid(), uuid);
        let (first, second) = (attempts.begin(7, b"a"), attempts.begin(7, b"a"));
        assert!(first.is_repeat && first.uuid() == uuid);
        assert!(!second.is_repeat && second.uuid() != uuid);
        first.finish();
        second.finish();
        assert!(!attempts.begin(7, b"a").is_repeat);
    }

    #[test]
    fn next_generation_removes_old_attempts() {
        let attempts = Attempts::default();
        drop(attempts.begin(7, b"a"));
        let next = attempts.begin(8, b"a");
        assert!(!next.is_repeat && attempts.lock().is_empty());
    }
}
