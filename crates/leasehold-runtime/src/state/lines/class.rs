//! The equal acquires in a line, and the pace at which calls are sent for them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Calls are paced until nobody has given up, or has been refused, for this long.
pub(super) const PERIOD: Duration = Duration::from_millis(250);

/// The places that a session has for an overloaded lock, unless it needs more to keep the lock busy.
pub(super) const FEW: usize = 8;

/// The pause after a refusal, in which the next acquires gather.
pub(super) const PAUSE: Duration = Duration::from_millis(2);

/// What an acquire can have in common with others. `L` is equal for those that would send the same call.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Shares<L> {
    Nothing,
    /// It may be refused, and takes a place of its own if it is not.
    Refusals(L),
    /// It is never refused, and any place will do.
    Places(L),
}

/// The server's first answer to a call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    Granted,
    Queued,
    /// The lock is busy, or its queue is full.
    Refused,
    /// Any other error, or no answer.
    Failed,
}

#[derive(Clone, Copy, PartialEq)]
enum Pace {
    /// Each acquire gets a call of its own.
    Free,
    /// The same, but some have given up in this period.
    Watched { gave_up: usize },
    /// The session takes [`FEW`] places, and one more for each `FEW` of `credit`.
    Overloaded { gave_up: usize, credit: usize },
    /// A call has just been refused.
    Paused,
    /// For a period after the pause, `most` calls are unanswered at a time.
    Resumed { most: usize },
}

/// The next call of a class.
#[derive(Clone, Copy)]
pub(super) struct Due {
    /// The first waiter that has neither a call nor a place.
    pub(super) waiter: u64,
    pub(super) is_place: bool,
}

/// Waiters and calls are numbered from one counter, so a call can answer exactly the waiters with lower numbers.
pub(super) struct Class<L, T> {
    pub(super) shares: Shares<L>,
    /// Those that have no call of their own, and their tasks.
    pub(super) waiters: BTreeMap<u64, T>,
    /// The nth place is that of the nth waiter. So a waiter only ever moves forward.
    places: VecDeque<Place>,
    pub(super) unanswered: usize,
    pace: Pace,
    /// The number of the timer that ends this pace. Earlier ones no longer count.
    pub(super) timer: u64,
}

/// A call that the session has sent for the whole class, until it is granted.
struct Place {
    call: u64,
    /// Only the waiters below this number may have it.
    below: u64,
}

impl<L, T> Class<L, T> {
    pub(super) fn new(shares: Shares<L>) -> Self {
        let (waiters, places) = Default::default();
        Self { shares, waiters, places, unanswered: 0, pace: Pace::Free, timer: 0 }
    }

    /// Whether a call that bypassed the line could overtake one of this class, or escape its pace.
    pub(super) fn is_busy(&self) -> bool {
        let is_paced = !matches!(self.pace, Pace::Free | Pace::Watched { .. });
        is_paced || self.unanswered > 0 || !self.waiters.is_empty()
    }

    /// Whether nothing refers to it any more: no waiter, call or timer.
    pub(super) fn is_over(&self) -> bool {
        !self.is_busy() && self.pace == Pace::Free
    }

    /// The first waiter that has neither a call nor a place.
    pub(super) fn first_unsent(&self) -> Option<u64> {
        self.waiters.keys().nth(self.places.len()).copied()
    }

    pub(super) fn due(&self) -> Option<Due> {
        let has_room = match self.pace {
            Pace::Free | Pace::Watched { .. } => true,
            Pace::Overloaded { credit, .. } => self.places.len() < FEW + credit / FEW,
            Pace::Paused => false,
            Pace::Resumed { most } => self.unanswered < most,
        };
        let waiter = has_room.then(|| self.first_unsent())??;
        Some(Due { waiter, is_place: matches!(self.pace, Pace::Overloaded { .. }) })
    }

    /// Sends a call for the whole class.
    pub(super) fn take_place(&mut self, call: u64) {
        self.unanswered += 1;
        self.places.push_back(Place { call, below: call });
    }

    /// Sends a call for one waiter, which leaves the class.
    pub(super) fn send_own(&mut self, waiter: u64) -> Option<T> {
        self.unanswered += 1;
        // Otherwise a later waiter could overtake this one by moving up into an earlier place.
        self.places.iter_mut().for_each(|place| place.below = place.below.min(waiter));
        self.waiters.remove(&waiter)
    }

    /// A waiter leaves, and those behind it move up. Returns its task, and the place that nobody else may have.
    pub(super) fn leave(&mut self, waiter: u64) -> Option<(T, Option<u64>)> {
        let task = self.waiters.remove(&waiter)?;
        let mut waiters = self.waiters.keys();
        let is_spare = |place: &Place| waiters.next().is_none_or(|next| *next >= place.below);
        let spare = self.places.iter().position(is_spare).and_then(|at| self.places.remove(at));
        Some((task, spare.map(|place| place.call)))
    }

    /// A place was granted, or has failed. Returns its waiter, unless it was given away.
    pub(super) fn decided(&mut self, call: u64) -> Option<(u64, T)> {
        let at = self.places.iter().position(|place| place.call == call)?;
        self.places.remove(at);
        let waiter = *self.waiters.keys().nth(at)?;
        self.waiters.remove_entry(&waiter)
    }

    /// Returns the waiters that get the same answer.
    pub(super) fn answered(&mut self, call: u64, verdict: Verdict) -> BTreeMap<u64, T> {
        self.unanswered -= 1;
        match (&mut self.pace, verdict) {
            (_, Verdict::Refused) if matches!(self.shares, Shares::Refusals(_)) => {
                let later = self.waiters.split_off(&call);
                return std::mem::replace(&mut self.waiters, later);
            }
            (Pace::Resumed { most }, _) => *most += 1,
            // Nobody was in the queue, so there were too few places to keep the lock busy.
            (Pace::Overloaded { credit, .. }, Verdict::Granted) => {
                *credit = FEW * (*credit / FEW + 1).min(super::FOR_A_LOCK - FEW);
            }
            (Pace::Overloaded { credit, .. }, _) => *credit = credit.saturating_sub(1),
            _ => {}
        }
        BTreeMap::new()
    }

    /// An acquire was refused. Returns the time after which [`woke`](Self::woke) is due, if it is not already.
    pub(super) fn refused(&mut self) -> Option<Duration> {
        let pauses = matches!(self.shares, Shares::Refusals(_)) && self.pace != Pace::Paused;
        pauses.then(|| self.pace = Pace::Paused).map(|()| PAUSE)
    }

    /// A waiter has given up. It is an overload if `many` do in a period. Returns the same as [`refused`](Self::refused).
    pub(super) fn gave_up(&mut self, many: usize) -> Option<Duration> {
        let begins = self.pace == Pace::Free && matches!(self.shares, Shares::Places(_));
        if begins {
            self.pace = Pace::Watched { gave_up: 0 };
        }
        match &mut self.pace {
            Pace::Watched { gave_up } if *gave_up + 1 >= many => {
                self.pace = Pace::Overloaded { gave_up: many, credit: 0 };
            }
            Pace::Watched { gave_up } | Pace::Overloaded { gave_up, .. } => *gave_up += 1,
            Pace::Free | Pace::Paused | Pace::Resumed { .. } => {}
        }
        begins.then_some(PERIOD)
    }

    /// A pause or a period is over. Returns the same as [`refused`](Self::refused).
    pub(super) fn woke(&mut self) -> Option<Duration> {
        self.pace = match self.pace {
            Pace::Paused => Pace::Resumed { most: 1 },
            Pace::Overloaded { gave_up: 1.., credit } => Pace::Overloaded { gave_up: 0, credit },
            Pace::Free | Pace::Watched { .. } | Pace::Overloaded { .. } | Pace::Resumed { .. } => {
                Pace::Free
            }
        };
        (self.pace != Pace::Free).then_some(PERIOD)
    }
}
