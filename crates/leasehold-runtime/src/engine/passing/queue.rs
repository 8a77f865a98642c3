//! The FIFO queue of the tasks in this process that wait for a passing mutex.
//!
//! A future that is no longer polled must not block the queue. So a task that was woken and is not polled in time is
//! *absent*, and is skipped. When it is polled again, it returns to its old position.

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
    wake_timeout: Duration,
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

    /// Records that a task was polled. An absent task rejoins with the given `wake_timeout`, so that it does not starve
    /// on a runtime that is always slow.
    pub(super) fn polled(&mut self, number: u64, waker: &Waker, wake_timeout: Duration) {
        let waiter = self.present.entry(number).or_insert_with(|| QueuedTask::new(wake_timeout));
        waiter.waker.clone_from(waker);
        waiter.due = Moment::NEVER;
    }

    /// Skips this task until it is polled again. Returns its wake timeout.
    pub(super) fn step_aside(&mut self, number: u64) -> Option<Duration> {
        self.present.remove(&number).map(|task| task.wake_timeout)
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
    pub(super) fn notify_first(&mut self, now: Moment) -> Option<Waker> {
        self.present.values_mut().next()?.notify(now)
    }

    /// If the first task is overdue, skips all overdue tasks, and returns wakers for the rest. Their timeouts then run
    /// concurrently, so any number of absent tasks delays the queue only once more.
    pub(super) fn skip_absent(&mut self, now: Moment) -> Vec<Waker> {
        if self.due() > now {
            return Vec::new();
        }
        self.present.retain(|_, waiter| waiter.due > now);
        let mut wakers = Vec::new();
        for waiter in self.present.values_mut() {
            wakers.extend(waiter.notify(now));
        }
        wakers
    }
}

impl QueuedTask {
    fn new(wake_timeout: Duration) -> Self {
        Self { waker: Waker::noop().clone(), wake_timeout, due: Moment::NEVER }
    }

    fn notify(&mut self, now: Moment) -> Option<Waker> {
        if self.due != Moment::NEVER {
            return None;
        }
        self.due = now.plus(self.wake_timeout);
        Some(self.waker.clone())
    }
}
