//! Clients get the lock in the order in which they came.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{Checker, State};
use crate::lock_state::{Entry, LockState};
use crate::promises::Promise;

/// The order in which waiters came to the server.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The place of each waiter, by its id. `None` if it was granted the lock or has left the queue. A waiter that was
    /// removed as dead, or that missed its turn, may come back to its old place or to the end, so it has no fixed
    /// place.
    places: BTreeMap<String, Option<usize>>,
    /// The number under which each request first reached the server, by its label.
    numbers: BTreeMap<String, usize>,
}

impl Checker {
    /// Checks requests that one task has polled in this order. After a fault, calls may have been sent again.
    pub(crate) fn submitted(&self, labels: &[String]) {
        let state = self.state.lock();
        let arrived = labels.iter().filter_map(|it| Some((it, state.arrivals.numbers.get(it)?)));
        let is_excused =
            state.excuses.lost_scripts || state.excuses.unhealthy_until > state.started;
        for ((earlier, first), (later, second)) in arrived.clone().zip(arrived.skip(1)) {
            self.case(Promise::OrderOfCalls)
                .excused_if(is_excused)
                .fails_if(second < first, format_args!("{later} arrives before {earlier}"));
        }
    }

    /// Checks a command that has changed the lock. It must not grant the lock to a client that came later than a
    /// waiter.
    pub(super) fn check_order(&self, before: &LockState, now: &LockState) {
        if now.has_parts {
            return;
        }
        // An owner that holds the lock may acquire it again at once.
        let is_new = |label: &String, hold: &Entry| {
            let mut others = before.holds.iter();
            !hold.is_cooling()
                && !hold.is_stand_in()
                && others.all(|(known, other)| known != label && other.owner != hold.owner)
        };
        let mut state = self.state.lock();
        let State { arrivals: Arrivals { places, numbers }, excuses, .. } = &mut *state;
        for (label, _) in now.holds.iter().chain(&now.waiters) {
            if !numbers.contains_key(label) {
                numbers.insert(label.clone(), numbers.len());
            }
        }
        // Calls that travel together arrive at the same time.
        let newcomer = places.len();
        for (_, waiter) in &now.waiters {
            if !places.contains_key(&waiter.id) {
                places.insert(waiter.id.clone(), Some(places.len()));
            }
        }
        // Calls that travel together may remove a waiter as dead and then put it at the end again. That happens only if
        // waiters are unreachable.
        if Instant::now() < excuses.disturbed_until {
            let mut last = 0;
            for (_, waiter) in &now.waiters {
                let earlier = before.waiters.iter().position(|(_, other)| other.id == waiter.id);
                let earlier = earlier.unwrap_or(usize::MAX);
                if earlier < last {
                    places.insert(waiter.id.clone(), None);
                }
                last = last.max(earlier);
            }
        }
        for (label, hold) in now.holds.iter().filter(|(label, hold)| is_new(label, hold)) {
            let place = places.insert(hold.id.clone(), None).unwrap_or(Some(newcomer));
            let is_earlier = |(_, waiter): &&(String, Entry)| {
                place.is_some_and(|place| places[&waiter.id].is_some_and(|other| other < place))
            };
            if !now.waiters.is_empty() {
                let problem = |(other, _): &(String, _)| {
                    format!("{label} gets the lock before {other}, which came earlier")
                };
                self.case(Promise::OrderOfGrants)
                    .excused_if(
                        excuses.forgotten.contains(label)
                            || excuses.lost_marks
                            || !excuses.set_back.is_zero(),
                    )
                    .fails_with(now.waiters.iter().find(is_earlier).map(problem));
            }
        }
        let has_left = |id: &str| now.waiters.iter().all(|(_, waiter)| waiter.id != id);
        for (_, waiter) in before.waiters.iter().filter(|(_, waiter)| has_left(&waiter.id)) {
            places.insert(waiter.id.clone(), None);
        }
    }
}
