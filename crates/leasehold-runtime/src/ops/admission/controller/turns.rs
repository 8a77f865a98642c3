//! The order in which the local queues of different locks get room in the congestion window.
//!
//! They take turns, the oldest first. If the window lacks room for all of them, two rules keep calls from being wasted:
//!
//! - The newest queue gets every other turn, provided that its wait began later or ends sooner. Within one burst, it would only
//!   make earlier acquires time out. A queue that has just had its turn is not new: its next call would find the lock busy,
//!   which costs the server several times as much.
//! - At a saturated server, the oldest waiters are about to give up, and a call for one of them would cost a cancellation too.
//!   So a queue is *deferred* once all its waiters have used up half of their time. It then goes after all others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::LockKey;
use super::window::MAX_QUEUEING_DELAY;
use crate::clock::Moment;

/// A queue's position among the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    pub(super) is_deferred: bool,
    number: u64,
}

/// The queues that have a call to send.
pub(super) struct Turns {
    /// Each with the `latest_wait` of the time when it became ready.
    ready: BTreeMap<Turn, (LockKey, Range<Moment>)>,
    /// Those that a new acquire has made ready.
    new: BTreeSet<Turn>,
    /// The start and the deadline of the acquire that joined last.
    pub(super) latest_wait: Range<Moment>,
    is_newest_next: bool,
    last_number: u64,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            ready: BTreeMap::new(),
            new: BTreeSet::new(),
            latest_wait: Moment::FIRST..Moment::NEVER,
            is_newest_next: false,
            last_number: 0,
        }
    }
}

impl Turns {
    pub(super) fn len(&self) -> usize {
        self.ready.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }

    pub(super) fn add(&mut self, lock: &LockKey, is_new: bool) -> Turn {
        self.last_number += 1;
        let turn = Turn { is_deferred: false, number: self.last_number };
        self.ready.insert(turn, (lock.clone(), self.latest_wait.clone()));
        if is_new {
            self.new.insert(turn);
        }
        turn
    }

    pub(super) fn remove(&mut self, turn: Turn) -> Option<(LockKey, Range<Moment>)> {
        self.new.remove(&turn);
        self.ready.remove(&turn)
    }

    /// The oldest queue that is not deferred.
    pub(super) fn oldest(&self) -> Option<(Turn, &LockKey)> {
        let (turn, (lock, _)) = self.ready.first_key_value()?;
        (!turn.is_deferred).then_some((*turn, lock))
    }

    pub(super) fn defer(&mut self, turn: Turn) -> Turn {
        let deferred = Turn { is_deferred: true, ..turn };
        if let Some(queue) = self.remove(turn) {
            self.ready.insert(deferred, queue);
        }
        deferred
    }

    /// Removes the queue that goes next, and returns its lock. `room` is the number of calls that the window still allows.
    pub(super) fn take_next(&mut self, room: usize) -> Option<LockKey> {
        let newest = self.new.last().filter(|_| self.is_newest_next);
        let (lock, wait) = self.remove(*newest.or_else(|| self.ready.keys().next())?)?;
        let newest = self.new.last().and_then(|turn| self.ready.get(turn));
        let newest = newest.map_or(&wait, |(_, newest)| newest);
        let gap = newest.start.since(wait.start).max(wait.end.since(newest.end));
        self.is_newest_next =
            !self.is_newest_next && gap > MAX_QUEUEING_DELAY && self.len() >= room;
        Some(lock)
    }
}
