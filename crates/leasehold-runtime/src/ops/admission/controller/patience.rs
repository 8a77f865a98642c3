//! Finds the *patient* waiters of a class, which can wait longer than those that give up.
//!
//! A waiter that gives up shows only that the queue is too long for waits like its own. So each patient waiter adds a
//! place to the window that the others have closed. A waiter is patient from the start if its time limit is much longer
//! than theirs. The limit of a caller that drops its future is unknown, so a waiter also becomes patient by outlasting
//! them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use crate::clock::Moment;

/// The waits of a class, from their start to their time limit, by the numbers of their waiters.
#[derive(Default)]
pub(super) struct Patience {
    patient: BTreeMap<u64, Range<Moment>>,
    /// Sorted, with `None` for a wait that has ended. Every request passes through here, and a tree is too slow for that.
    others: VecDeque<(u64, Option<Range<Moment>>)>,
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
        if failed_limit.is_some_and(|it| exceeds(wait.end.since(wait.start), it)) {
            self.patient.insert(waiter, wait);
            return;
        }
        if self.others.len() == self.others.capacity() {
            self.others.retain(|(_, wait)| wait.is_some());
            self.others.reserve(self.others.len());
        }
        self.others.push_back((waiter, Some(wait)));
    }

    pub(super) fn remove(&mut self, waiter: u64) -> Option<Range<Moment>> {
        let found = self.others.binary_search_by_key(&waiter, |(number, _)| *number);
        found.map_or_else(|_| self.patient.remove(&waiter), |at| self.others[at].1.take())
    }

    pub(super) fn gave_up(&mut self, waiter: u64, now: Moment) {
        let Some(wait) = self.remove(waiter) else { return };
        self.current.limit = self.current.limit.max(Some(wait.end.since(wait.start)));
        self.current.waited = self.current.waited.max(now.since(wait.start));
        let failed_wait = self.current.waited.max(self.previous.waited);
        while let Some((oldest, wait)) = self.others.front().cloned()
            && wait.as_ref().is_none_or(|wait| exceeds(now.since(wait.start), failed_wait))
        {
            self.patient.extend(wait.map(|wait| (oldest, wait)));
            self.others.pop_front();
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::now;

    #[test]
    fn ended_waits_are_forgotten_behind_one_that_goes_on() {
        let (mut patience, wait) = (Patience::default(), now()..Moment::NEVER);
        for waiter in 0..100_000 {
            patience.join(waiter, wait.clone());
            assert!(waiter <= 100 || patience.remove(waiter - 100).is_some());
        }
        assert!(patience.others.capacity() <= 4 * 101);
        assert_eq!(patience.remove(0), Some(wait));
    }
}
