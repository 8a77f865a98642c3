//! The data that `top` displays: the locks with the longest waits and holds, and the totals over all locks.
//!
//! `poller.rs` updates the board batch by batch, and `screen.rs` draws it. A *round* is one full scan of the keys.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::time::Duration;

use crate::inventory::Entry;
use crate::report::Lock;
use crate::times::{millis, uptime};

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Count {
    pub(super) locks: usize,
    pub(super) waiting: u64,
}

pub(super) struct Row {
    entry: Entry,
    pub(super) lock: Lock,
    /// The uptime at which the lock was read.
    read: Duration,
}

pub(super) struct Board {
    /// At most `limit` rows, sorted by longest wait, then by longest hold.
    pub(super) rows: Vec<Row>,
    limit: usize,
    /// The totals of the last complete round, and the uptime at which that round began.
    pub(super) total: Option<(Count, Duration)>,
    /// The running totals of the current round.
    pub(super) counting: Count,
    /// The error of the last round, if it failed. The stale rows stay on display.
    pub(super) error: Option<String>,
    is_dirty: bool,
}

impl Board {
    pub(super) fn new(limit: usize) -> Self {
        let counting = Count::default();
        Self { rows: Vec::new(), limit, total: None, counting, error: None, is_dirty: true }
    }

    /// Whether anything has changed since the last call.
    pub(super) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.is_dirty)
    }

    /// Replaces the rows of `entries` with `locks`, which is in the same order, and drops locks that are no longer in
    /// use. `adds_to_total` is set for the round's own scan, and not for extra reads, so that each lock counts once.
    pub(super) fn update(
        &mut self,
        entries: &[Entry],
        locks: Vec<Option<Lock>>,
        adds_to_total: bool,
    ) {
        let read = uptime();
        let replaced = entries.iter().collect::<HashSet<_>>();
        self.rows.retain(|row| !replaced.contains(&row.entry));
        for (entry, lock) in entries.iter().zip(locks) {
            let Some(lock) = lock.filter(Lock::is_in_use) else { continue };
            if adds_to_total {
                self.counting.locks += 1;
                self.counting.waiting += lock.waiting;
            }
            self.rows.push(Row { entry: entry.clone(), lock, read });
        }
        // The rows were read at different times, so rank them by when the wait or hold began. Rounding to seconds keeps
        // jitter from reordering them.
        let rank = |row: &Row| {
            let since =
                |ms: u64| Reverse((i128::from(millis(row.read)) - i128::from(ms)).div_euclid(1000));
            Reverse((row.lock.oldest_wait().map(since), row.lock.longest_hold().map(since)))
        };
        self.rows.sort_by(|a, b| {
            rank(a).cmp(&rank(b)).then_with(|| a.entry.order().cmp(&b.entry.order()))
        });
        self.rows.truncate(self.limit);
        self.error = None;
        self.is_dirty = true;
    }

    /// The locks on the board that were last read before the uptime `time`.
    pub(super) fn read_before(&self, time: Duration) -> Vec<Entry> {
        self.rows.iter().filter(|row| row.read < time).map(|row| row.entry.clone()).collect()
    }

    /// Ends the round that started at the uptime `began`. Publishes its totals, unless it failed with `error`.
    pub(super) fn end_round(&mut self, began: Duration, error: Option<String>) {
        let count = std::mem::take(&mut self.counting);
        if error.is_none() {
            self.total = Some((count, began));
        }
        self.error = error;
        self.is_dirty = true;
    }
}
