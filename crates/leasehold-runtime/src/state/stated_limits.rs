//! Remembers to which semaphores the session has lately stated its number, so that most acquires need not (I22).

use std::hash::BuildHasher;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustc_hash::FxBuildHasher;

use crate::clock::Moment;

/// Redis records one statement in 10 s, and keeps a number for a minute.
const PERIOD: Duration = Duration::from_secs(5);

const SLOTS: usize = 4096;

/// Each slot has a hash of the last statement for one of its semaphores. A collision only causes another statement.
#[derive(Default)]
pub(crate) struct StatedLimits(OnceLock<Box<[AtomicU64]>>);

impl StatedLimits {
    /// `Some` if this is the first call in its period for the semaphore with this key, or has another number than the last one.
    pub(crate) fn state(&self, key: &[u8], number: u32, at: Moment) -> Option<Statement<'_>> {
        let slots = self.0.get_or_init(|| (0..SLOTS).map(|_| AtomicU64::new(0)).collect());
        let name = FxBuildHasher.hash_one(key);
        let statement = FxBuildHasher.hash_one((
            name,
            number,
            at.since(Moment::FIRST).as_secs() / PERIOD.as_secs(),
        ));
        let slot = &slots[usize::try_from(name % SLOTS as u64).unwrap_or_default()];
        (slot.swap(statement, Ordering::Relaxed) != statement).then(|| Statement(slot))
    }
}

/// A call that states the number. If this is dropped, the call has failed or was cancelled, so the next one states it again.
pub(crate) struct Statement<'a>(&'a AtomicU64);

impl Statement<'_> {
    pub(crate) fn answered(self) {
        std::mem::forget(self);
    }
}

impl Drop for Statement<'_> {
    fn drop(&mut self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_is_stated_once_in_a_period_unless_that_fails() {
        let stated = StatedLimits::default();
        let later = Moment::FIRST.plus(PERIOD);
        let calls = [
            (b"a", 2, Moment::FIRST),
            (b"b", 2, Moment::FIRST),
            (b"a", 3, Moment::FIRST),
            (b"a", 3, later),
        ];
        for (key, number, at) in calls {
            drop(stated.state(key, number, at).unwrap());
            stated.state(key, number, at).unwrap().answered();
            assert!(stated.state(key, number, at).is_none());
        }
    }
}
