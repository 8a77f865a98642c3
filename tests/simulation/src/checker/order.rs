//! Clients get the lock in the order in which they came.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::sharing::Sharing;
use super::{Checker, Excuses, Queues, State};
use crate::lock_state::{Entry, LockState};
use crate::promises::Promise;

/// The order in which waiters came to the server.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The place of each waiter, by its id. `None` if it was granted the lock or has left the queue. A waiter that was
    /// removed as dead, or that missed its turn, may come back to its old place or to the end, so it has no fixed
    /// place.
    places: BTreeMap<String, Option<usize>>,
    /// How each request first reached the server, by its label.
    calls: BTreeMap<String, Call>,
    scripts: Scripts,
}

#[derive(Debug)]
struct Call {
    number: usize,
    /// Whether a fault may have made the client send it again, so that it has lost its place among the calls.
    is_excused: bool,
}

/// Whether the server has forgotten the script that acquires.
#[derive(Debug, Default, Clone, Copy)]
enum Scripts {
    #[default]
    Kept,
    Forgotten,
    /// An acquire has brought the script back at this time.
    Reloaded(Instant),
}

impl Arrivals {
    pub(super) fn lose_place(&mut self, waiter: &Entry) {
        self.places.insert(waiter.id.clone(), None);
    }

    fn note_calls(&mut self, lock: &LockState, excuses: &Excuses, sharing: &Sharing) {
        for (label, _) in lock.entries() {
            if self.calls.contains_key(label) {
                continue;
            }
            let Some(began) = excuses.began(label) else { continue };
            if let Scripts::Forgotten = self.scripts {
                self.scripts = Scripts::Reloaded(Instant::now());
            }
            let lacked_script = matches!(self.scripts, Scripts::Reloaded(time) if began <= time);
            // An idle connection is found broken only at its next use, which can be long after the fault.
            let met_broken_connection =
                excuses.was_ever_hit(label) && sharing.has_changed_connection(label, began);
            let is_excused = lacked_script
                || excuses.calls_hit(label, began)
                || met_broken_connection
                || excuses.was_not_connected(label, began);
            self.calls.insert(label.clone(), Call { number: self.calls.len(), is_excused });
        }
    }
}

impl Checker {
    /// The calls that the server refuses for lack of their script are sent again.
    pub(crate) fn lost_scripts(&self) {
        self.state.lock().arrivals.scripts = Scripts::Forgotten;
    }

    /// A session of this process was in use before it has connected now.
    pub(crate) fn connected(&self, process: &str) {
        self.state.lock().excuses.connected.insert(process.to_owned(), Instant::now());
    }

    /// This process replaces its session by one that has yet to connect.
    pub(crate) fn reconnects(&self, process: &str) {
        self.state.lock().excuses.connected.remove(process);
    }

    /// Checks requests that one task has polled in this order.
    pub(crate) fn submitted(&self, labels: &[String]) {
        let calls = &self.state.lock().arrivals.calls;
        let arrived = labels.iter().filter_map(|label| calls.get_key_value(label));
        for ((earlier, first), (later, second)) in arrived.clone().zip(arrived.skip(1)) {
            self.case(Promise::OrderOfCalls)
                .excused_if(first.is_excused || second.is_excused)
                .fails_if(
                    second.number < first.number,
                    format_args!("{later} arrives before {earlier}"),
                );
        }
    }

    /// Checks a command that has changed the lock. It must not grant the lock to a client that came later than a
    /// waiter.
    pub(super) fn check_order(&self, before: &LockState, now: &LockState, queues: &Queues<'_>) {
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
        let is_grant =
            |(label, hold): &&(String, Entry)| is_new(label, hold) && !state.is_reclaim(hold);
        let grants: Vec<_> = now.holds.iter().filter(is_grant).collect();
        let State { arrivals, excuses, sharing, .. } = &mut *state;
        arrivals.note_calls(now, excuses, sharing);
        let places = &mut arrivals.places;
        // Calls that travel together arrive at the same time.
        let newcomer = places.len();
        for (_, waiter) in &now.waiters {
            if !places.contains_key(&waiter.id) {
                places.insert(waiter.id.clone(), Some(places.len()));
            } else if queues.has_joined(waiter) {
                // Its earlier place has expired, so no command has shown that it left.
                places.insert(waiter.id.clone(), None);
            }
        }
        // Calls that travel together may remove a waiter as dead and then put it at the end again. That happens only if
        // waiters are unreachable.
        if excuses.displaces_waiters() {
            let mut last = 0;
            for (_, waiter) in &now.waiters {
                let earlier = queues.before.get(&*waiter.id).copied().unwrap_or(usize::MAX);
                if earlier < last {
                    places.insert(waiter.id.clone(), None);
                }
                last = last.max(earlier);
            }
        }
        for (label, hold) in grants {
            let place = places.insert(hold.id.clone(), None).unwrap_or(Some(newcomer));
            let is_earlier = |(_, waiter): &&(String, Entry)| {
                place.is_some_and(|place| places[&waiter.id].is_some_and(|other| other < place))
            };
            if !now.waiters.is_empty() {
                let problem = |(other, _): &(String, _)| {
                    format!("{label} gets the lock before {other}, which came earlier")
                };
                self.case(Promise::OrderOfGrants)
                    .excused_if(excuses.may_return(label, Some(hold)))
                    .fails_with(now.waiters.iter().find(is_earlier).map(problem));
            }
        }
        for (_, waiter) in before.waiters.iter().filter(|(_, waiter)| queues.has_left(waiter)) {
            places.insert(waiter.id.clone(), None);
        }
    }
}
