//! Request coalescing: decides which call answers which acquire, within a *class* of interchangeable acquires.
//!
//! Under overload, one call per acquire is mostly wasted on refusals and on waiters that give up. So a class shares the
//! results of its calls, in one of two ways:
//!
//! - Refusals: "busy" or "queue full" also answers the acquires that have not sent a call yet.
//! - Places, which are entries in the lock's queue in Redis: the nth place serves the nth oldest waiter. When a waiter
//!   gives up, the waiters behind it move up without a call.
//!
//! A call answers only acquires that began before it was sent. Waiters and calls are numbered by one counter, so
//! comparing their numbers decides that. `throttle.rs` limits the calls and places.
//!
//! Two acquires are interchangeable, or *equal*, if they have the same lock, share, limit, mode and options, and neither has
//! an owner, a position or a chosen id. `max_wait` does not count, but a try never equals a wait. Labels don't count for
//! acquires that may be refused: tries, and those with `max_waiters`. Unequal acquires of different tasks may overtake each
//! other.
//!
//! The waiters of a fair lock, or of a lock with `max_waiters`, always take places of their own. The grant of a shared place
//! may have its full lease, so the worker releases it if its waiter has not collected it within a grant lease.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter::once;
use std::ops::Range;
use std::time::Duration;

use super::feedback::{Setback, Verdict};
use super::patience::Patience;
use super::throttle::{FAILURE_THRESHOLD, Throttle, Timer};
use super::window::LatencySample;
use crate::clock::Moment;

/// What an acquire can share with others that have the same key.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Shares<K> {
    Nothing,
    /// The acquire may be refused, and takes a place of its own if it is not.
    Refusals(K),
    /// The acquire is never refused, and any place will do.
    Places(K),
}

/// What becomes of the place that is left over when a waiter gives up, and those behind it move up.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Vacancy {
    /// A waiter that had no place gets it.
    Filled { waiter: u64 },
    /// No other waiter may have the place, so the waiter that gives up removes it from the queue in Redis.
    Wasted { call: u64 },
}

/// The interchangeable acquires of one lock. Waiters and calls appear here as the numbers of their ids.
pub(super) struct Class<K, T> {
    pub(super) shares: Shares<K>,
    /// The waiters that have neither a call nor a place, and their tasks.
    unsent: BTreeMap<u64, T>,
    unsent_by_task: BTreeSet<(T, u64)>,
    /// The oldest waiters. The nth has the nth place, so a waiter only ever moves forward.
    placed: VecDeque<u64>,
    places: VecDeque<SharedPlace>,
    in_flight: usize,
    /// How many places were granted so far. It may wrap.
    grants: usize,
    throttle: Throttle,
    patience: Patience,
}

/// An entry in the queue in Redis that belongs to the whole class until it is granted.
struct SharedPlace {
    call: u64,
    /// Only the waiters below this number may have the place.
    below: u64,
    grants_before: usize,
}

impl<K, T: Ord + Copy> Class<K, T> {
    pub(super) fn new(shares: Shares<K>) -> Self {
        Self {
            shares,
            unsent: BTreeMap::new(),
            unsent_by_task: BTreeSet::new(),
            placed: VecDeque::new(),
            places: VecDeque::new(),
            in_flight: 0,
            grants: 0,
            throttle: Throttle::default(),
            patience: Patience::default(),
        }
    }

    /// Whether a call on the fast path could overtake an acquire of this class, or escape its throttle.
    pub(super) fn is_busy(&self) -> bool {
        let has_waiters = self.has_unsent() || !self.placed.is_empty();
        has_waiters || self.in_flight > 0 || self.throttle.is_coalescing()
    }

    /// Whether no waiter, call or timer refers to the class any more.
    pub(super) fn is_unused(&self) -> bool {
        !self.is_busy() && !self.throttle.has_timer()
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn count_unsent(&self) -> usize {
        self.unsent.len()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether the next call takes a shared place.
    pub(super) fn owns_places(&self) -> bool {
        self.shares_places() && self.throttle.is_coalescing()
    }

    pub(super) fn lacks_places(&self) -> bool {
        self.owns_places() && self.has_unsent() && self.next_waiter().is_none()
    }

    pub(super) fn first_unsent_of(&self, task: T) -> Option<u64> {
        let (_, waiter) = self.unsent_by_task.range((task, 0)..(task, u64::MAX)).next()?;
        Some(*waiter)
    }

    /// The waiter that gets the next call, if the throttle allows one.
    pub(super) fn next_waiter(&self) -> Option<u64> {
        // A wasted place counts until its call is answered, or a saturated server would get the next one at once.
        let places = self.places.len().max(self.in_flight);
        self.first_unsent().filter(|_| self.throttle.has_room(places, self.patience.count()))
    }

    pub(super) fn next_timer(&mut self) -> Option<(Timer, Duration)> {
        self.throttle.next_timer()
    }

    pub(super) fn timer_fired(&mut self, timer: Timer) {
        self.throttle.timer_fired(timer);
        if timer == Timer::Observation {
            self.patience.begin_interval();
        }
    }

    pub(super) fn join(&mut self, waiter: u64, task: T, wait: Range<Moment>) {
        self.patience.join(waiter, wait);
        self.unsent.insert(waiter, task);
        self.unsent_by_task.insert((task, waiter));
    }

    /// Records a call that takes a shared place. For now, the place is assigned to `waiter`.
    pub(super) fn take_place(&mut self, call: u64, waiter: u64) {
        self.in_flight += 1;
        self.remove_unsent(waiter);
        self.placed.push_back(waiter);
        self.places.push_back(SharedPlace { call, below: call, grants_before: self.grants });
    }

    /// Records a call for a single waiter, which leaves the class.
    pub(super) fn send_own(&mut self, waiter: u64) {
        self.in_flight += 1;
        self.remove_unsent(waiter);
        self.patience.remove(waiter);
        // Otherwise a later waiter could overtake this one by moving up into an earlier place.
        for place in &mut self.places {
            place.below = place.below.min(waiter);
        }
        if self.shares_refusals() && self.throttle.is_coalescing() {
            self.throttle.budget.spend();
        }
    }

    /// A waiter gives up, and those behind it move up.
    pub(super) fn leave(
        &mut self,
        waiter: u64,
        now: Moment,
        is_congested: bool,
    ) -> Option<Vacancy> {
        self.patience.gave_up(waiter, now);
        if self.remove_unsent(waiter) {
            // On a congested connection, the oldest waiter gets a call just before it gives up. That call has to be of
            // use to the next waiter, so coalescing begins at once.
            self.count_failures(if is_congested { FAILURE_THRESHOLD } else { 1 });
            return None;
        }
        let rank = self.placed.binary_search(&waiter).ok()?;
        self.placed.remove(rank);
        self.throttle.count_failures(1);
        let successor = self.first_unsent().unwrap_or(u64::MAX);
        // `below` never decreases along the places, so the rest are open to every waiter up to `successor`.
        let restricted = self.places.iter().take_while(|place| place.below <= successor);
        let mut moved_up = restricted.zip(self.placed.iter().chain(once(&successor)));
        let Some(wasted) = moved_up.position(|(place, waiter)| *waiter >= place.below) else {
            self.remove_unsent(successor);
            self.placed.push_back(successor);
            return Some(Vacancy::Filled { waiter: successor });
        };
        let place = self.places.remove(wasted)?;
        self.throttle.place_wasted(rank == 0, self.grants.wrapping_sub(place.grants_before));
        Some(Vacancy::Wasted { call: place.call })
    }

    /// An equal acquire with a call of its own has failed.
    pub(super) fn failed(&mut self, setback: Setback) {
        self.count_failures(1);
        match (&self.shares, setback) {
            (Shares::Nothing, _) | (_, Setback::NotAccepted) => {}
            (_, Setback::WastedPlace { by_oldest }) => self.throttle.place_wasted(by_oldest, 0),
            (Shares::Places(_), Setback::TimedOut) => self.throttle.close_place_window(),
            (Shares::Refusals(_), Setback::TimedOut) => {
                // Until a fleet had counted further failures, each request would add to the server's backlog.
                self.throttle.count_failures(FAILURE_THRESHOLD);
                self.throttle.budget.back_off(Duration::MAX);
            }
        }
    }

    /// Returns the waiters that share the refusal of this call.
    pub(super) fn answered(
        &mut self,
        call: u64,
        verdict: Verdict,
        sample: LatencySample,
    ) -> Vec<u64> {
        self.in_flight -= 1;
        let mut refused = Vec::new();
        if !self.shares_refusals() {
            return refused;
        }
        self.throttle.budget.answered(verdict, sample, self.in_flight == 0);
        if matches!(verdict, Verdict::Busy | Verdict::QueueFull { .. }) {
            while let Some(waiter) = self.first_unsent().filter(|waiter| *waiter < call) {
                self.remove_unsent(waiter);
                self.patience.remove(waiter);
                refused.push(waiter);
            }
            self.throttle.count_failures(1 + refused.len());
        }
        refused
    }

    /// A place was granted, or has failed. Returns its waiter, unless the place was wasted before.
    pub(super) fn decided(&mut self, call: u64, is_granted: bool) -> Option<u64> {
        let rank = self.places.binary_search_by_key(&call, |place| place.call).ok()?;
        let place = self.places.remove(rank)?;
        let waiter = self.placed.remove(rank)?;
        self.patience.remove(waiter);
        if is_granted {
            self.grants = self.grants.wrapping_add(1);
            // A grant to the last waiter that could have the place was barely in time: one more would have been wasted.
            let next = self.placed.get(rank).copied().or(self.first_unsent());
            if !self.has_unsent() || next.is_some_and(|next| next < place.below) {
                self.throttle.place_granted();
            }
        }
        Some(waiter)
    }

    fn count_failures(&mut self, count: usize) {
        if !matches!(self.shares, Shares::Nothing) {
            self.throttle.count_failures(count);
        }
    }

    fn shares_places(&self) -> bool {
        matches!(self.shares, Shares::Places(_))
    }

    pub(super) fn shares_refusals(&self) -> bool {
        matches!(self.shares, Shares::Refusals(_))
    }

    fn first_unsent(&self) -> Option<u64> {
        self.unsent.keys().next().copied()
    }

    /// Returns whether the waiter was unsent.
    fn remove_unsent(&mut self, waiter: u64) -> bool {
        let Some(task) = self.unsent.remove(&waiter) else { return false };
        self.unsent_by_task.remove(&(task, waiter))
    }
}
