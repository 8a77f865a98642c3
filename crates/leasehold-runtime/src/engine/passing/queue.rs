//! The tasks of a process that wait for a lock, in the order in which they came.
//!
//! A task that was woken and is not polled in time is absent, and the others pass it. When it is polled again, it
//! returns to its old place.

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Duration;

use crate::clock::Moment;

/// How long the others wait for a task that was woken.
pub(super) const WAKE_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct TaskQueue {
    /// The tasks that are not absent, by their numbers.
    present: BTreeMap<u64, QueuedTask>,
    /// How many tasks wait, including the absent ones.
    len: usize,
    next: u64,
}

struct QueuedTask {
    waker: Waker,
    patience: Duration,
    /// When the task counts as absent. `NEVER` unless it was woken and has not been polled since.
    due: Moment,
}

impl TaskQueue {
    /// Adds a task at the end, and returns its number.
    pub(super) fn join(&mut self) -> u64 {
        let number = self.next;
        self.present.insert(number, QueuedTask::new(WAKE_TIMEOUT));
        self.next += 1;
        self.len += 1;
        number
    }

    /// A task is polled. If it was absent, the others wait for `patience` from now on, so that it does not starve on a
    /// runtime that is always slow.
    pub(super) fn polled(&mut self, number: u64, waker: &Waker, patience: Duration) {
        let waiter = self.present.entry(number).or_insert_with(|| QueuedTask::new(patience));
        waiter.waker.clone_from(waker);
        waiter.due = Moment::NEVER;
    }

    /// The others pass this task until it is polled again.
    pub(super) fn step_aside(&mut self, number: u64) {
        self.present.remove(&number);
    }

    pub(super) fn leave(&mut self, number: u64) {
        self.present.remove(&number);
        self.len -= 1;
    }

    /// How many tasks wait, including the absent ones.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The number of the first task that is not absent.
    pub(super) fn first(&self) -> Option<u64> {
        self.present.keys().next().copied()
    }

    /// When the first task counts as absent. `NEVER` unless it was woken and has not been polled since.
    pub(super) fn due(&self) -> Moment {
        self.present.values().next().map_or(Moment::NEVER, |first| first.due)
    }

    /// Returns the waker of the first task, unless it was woken already.
    pub(super) fn call_first(&mut self, now: Moment) -> Option<Waker> {
        self.present.values_mut().next()?.call(now)
    }

    /// If the first task is absent, passes it and returns the wakers of all others. So however many of those are absent
    /// too, the line waits only once more.
    pub(super) fn pass_absent(&mut self, now: Moment) -> Vec<Waker> {
        if self.due() > now {
            return Vec::new();
        }
        self.present.retain(|_, waiter| waiter.due > now);
        self.present.values_mut().filter_map(|waiter| waiter.call(now)).collect()
    }
}

impl QueuedTask {
    fn new(patience: Duration) -> Self {
        Self { waker: Waker::noop().clone(), patience, due: Moment::NEVER }
    }

    fn call(&mut self, now: Moment) -> Option<Waker> {
        (self.due == Moment::NEVER).then(|| {
            self.due = now.plus(self.patience);
            self.waker.clone()
        })
    }
}
