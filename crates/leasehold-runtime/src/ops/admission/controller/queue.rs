//! The local queue of a lock: the acquires that admission control holds back in the process.
//!
//! The queue is divided into classes. The acquires of a class are interchangeable, so they can share calls.

use std::sync::Arc;

use super::class::{Class, Shares};
use super::turns::Turn;
use super::window::MAX_WINDOW;
use crate::clock::Moment;
use crate::holder::Sighting;

/// If a queue has this many classes, further kinds of acquires share nothing. Each event scans all classes.
pub(super) const MAX_CLASSES: usize = 16;

pub(super) struct LocalQueue<K, T> {
    pub(super) classes: Vec<Class<K, T>>,
    /// Set while the queue waits for room in the congestion window.
    pub(super) turn: Option<Turn>,
    /// When all acquires that have joined so far have used up half of their time.
    pub(super) half_time: Moment,
    /// A call may still be waiting for a lazy session to open. Several such calls would resume in any order, so the queue
    /// has one class and one call in flight until the open session has answered.
    pub(super) is_opening: bool,
    /// Depends on whether the lock was busy at the latest answer.
    pub(super) max_in_flight: usize,
    /// The holder that Redis has most recently named to a waiter of this lock. Only error messages use it.
    pub(super) sighting: Option<Arc<Sighting>>,
}

impl<K, T> Default for LocalQueue<K, T> {
    fn default() -> Self {
        Self {
            classes: Vec::new(),
            turn: None,
            half_time: Moment::FIRST,
            is_opening: false,
            max_in_flight: MAX_WINDOW,
            sighting: None,
        }
    }
}

impl<K: PartialEq, T: Ord + Copy> LocalQueue<K, T> {
    pub(super) fn is_busy(&self) -> bool {
        self.classes.iter().any(Class::is_busy)
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.is_opening || self.classes.iter().any(Class::has_unsent)
    }

    pub(super) fn count_unsent(&self) -> usize {
        self.classes.iter().map(Class::count_unsent).sum()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.classes.iter().map(Class::in_flight).sum()
    }

    /// A grant shows that a pause is over.
    pub(super) fn granted(&mut self) {
        self.sighting.take_if(|sighting| sighting.holder.paused);
    }

    /// Finds or adds a class, and returns its index.
    pub(super) fn class_for(&mut self, shares: Shares<K>) -> usize {
        let shares = if self.is_opening { Shares::Nothing } else { shares };
        if let Some(found) = self.classes.iter().position(|class| class.shares == shares) {
            return found;
        }
        if let Some(unused) = self.classes.iter().position(Class::is_unused) {
            self.classes[unused] = Class::new(shares);
            return unused;
        }
        if self.classes.len() >= MAX_CLASSES && shares != Shares::Nothing {
            return self.class_for(Shares::Nothing);
        }
        self.classes.reserve_exact(1); // A class is large, and most queues have only one.
        self.classes.push(Class::new(shares));
        self.classes.len() - 1
    }

    /// The class that has the unsent waiters of a task. They are never in several.
    pub(super) fn class_of_task(&self, task: T) -> Option<usize> {
        self.classes.iter().position(|class| class.first_unsent_of(task).is_some())
    }

    /// The oldest waiter whose class may send a call, and that class.
    pub(super) fn next_waiter(&self) -> Option<(u64, usize)> {
        let max_in_flight = if self.is_opening { 1 } else { self.max_in_flight };
        if self.in_flight() >= max_in_flight {
            return None;
        }
        let classes = self.classes.iter().enumerate();
        classes.filter_map(|(index, class)| Some((class.next_waiter()?, index))).min()
    }
}
