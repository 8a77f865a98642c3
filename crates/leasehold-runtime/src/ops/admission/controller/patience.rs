//! Finds the *patient* waiters of a class, which can wait longer than those that give up.
//!
//! A waiter that gives up shows only that the queue is too long for waits like its own. So each patient waiter adds a
//! place to the window that the others have closed. A waiter is patient from the start if its time limit is much longer
//! than theirs. The limit of a caller that drops its future is unknown, so a waiter also becomes patient by outlasting
//! them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::clock::Moment;

/// The waits of a class, from their start to their time limit, by the numbers of their waiters.
#[derive(Default)]
pub(super) struct Patience {
    patient: BTreeMap<u64, Range<Moment>>,
    others: BTreeMap<u64, Range<Moment>>,
    /// The waits that were given up in this observation interval, and in the one before.
    current: Longest,
    previous: Longest,
}

#[derive(Default)]
struct Longest {
    limit: Option<Duration>,
    waited: Duration,
}

impl Patience {
    pub(super) fn count(&self) -> usize {
        self.patient.len()
    }

    pub(super) fn join(&mut self, waiter: u64, wait: Range<Moment>) {
        let failed_limit = self.current.limit.max(self.previous.limit);
        let is_patient = failed_limit.is_some_and(|it| exceeds(wait.end.since(wait.start), it));
        let waits = if is_patient { &mut self.patient } else { &mut self.others };
        waits.insert(waiter, wait);
    }

    pub(super) fn remove(&mut self, waiter: u64) -> Option<Range<Moment>> {
        self.others.remove(&waiter).or_else(|| self.patient.remove(&waiter))
    }

    pub(super) fn gave_up(&mut self, waiter: u64, now: Moment) {
        let Some(wait) = self.remove(waiter) else { return };
        self.current.limit = self.current.limit.max(Some(wait.end.since(wait.start)));
        self.current.waited = self.current.waited.max(now.since(wait.start));
        let failed_wait = self.current.waited.max(self.previous.waited);
        while let Some(oldest) = self.others.first_entry()
            && exceeds(now.since(oldest.get().start), failed_wait)
        {
            self.patient.insert(*oldest.key(), oldest.remove());
        }
    }

    pub(super) fn begin_interval(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

/// The margin allows for late timers, and for deadlines that differ a little from request to request.
fn exceeds(wait: Duration, failed: Duration) -> bool {
    wait > failed + failed / 4
}
