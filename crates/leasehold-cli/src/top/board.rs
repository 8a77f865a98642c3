//! The locks that are worth showing, and how many there are in all.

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
    /// The uptime when it was read.
    read: Duration,
}

pub(super) struct Board {
    /// Those with the longest wait first, and then those that are held longest.
    pub(super) rows: Vec<Row>,
    limit: usize,
    /// What the last complete round has found, and the uptime when it began.
    pub(super) total: Option<(Count, Duration)>,
    /// What the present round has found so far.
    pub(super) counting: Count,
    /// The error of the last round, if it failed. The rows stay.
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

    /// Replaces what is known about these locks. With `counts`, they are new to the present round.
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
        // The rows were read at different times. Whole seconds keep them from changing places because of that.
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

    /// The locks on the board that have not been read since this uptime.
    pub(super) fn read_before(&self, time: Duration) -> Vec<Entry> {
        self.rows.iter().filter(|row| row.read < time).map(|row| row.entry.clone()).collect()
    }

    /// A round that began at this uptime has ended, or has failed with this error.
    pub(super) fn end_round(&mut self, began: Duration, error: Option<String>) {
        let count = std::mem::take(&mut self.counting);
        if error.is_none() {
            self.total = Some((count, began));
        }
        self.error = error;
        self.is_dirty = true;
    }
}
