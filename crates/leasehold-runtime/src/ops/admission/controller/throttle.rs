//! Decides when a class of interchangeable acquires coalesces (shares its calls), and limits the class meanwhile.
//!
//! Repeated failures start the coalescing, and a quiet interval ends it. The *place window* limits the class's entries
//! in the lock's queue in Redis, with additive increase and multiplicative decrease. The call budget limits the rate of
//! calls that Redis may refuse.

use std::time::Duration;

use super::budget::CallBudget;
use super::window::MAX_WINDOW;

/// A class counts its failures over intervals of this length: refusals, and waiters that give up.
pub(crate) const OBSERVATION_INTERVAL: Duration = Duration::from_millis(250);

/// A class coalesces from this many failures in an interval, until an interval has neither a failure nor a backoff. The
/// number is low, because each process of a fleet sees only a small part of an overload.
pub(super) const FAILURE_THRESHOLD: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Timer {
    Observation,
    Refill,
}

#[derive(Clone, Copy, PartialEq)]
enum ThrottleState {
    /// Nothing has failed lately.
    Idle,
    /// Failures are being counted, and each acquire still gets a call of its own.
    Observing,
    /// The place window or the call budget applies.
    Coalescing,
}

pub(super) struct Throttle {
    state: ThrottleState,
    /// The failures in this interval.
    failures: usize,
    place_window: usize,
    pub(super) budget: CallBudget,
    /// The timers that have been started, and have not fired.
    timers: Vec<Timer>,
}

impl Default for Throttle {
    fn default() -> Self {
        Self {
            state: ThrottleState::Idle,
            failures: 0,
            place_window: MAX_WINDOW,
            budget: CallBudget::new(OBSERVATION_INTERVAL),
            timers: Vec::new(),
        }
    }
}

impl Throttle {
    pub(super) fn is_coalescing(&self) -> bool {
        self.state == ThrottleState::Coalescing
    }

    pub(super) fn has_timer(&self) -> bool {
        !self.timers.is_empty()
    }

    /// Whether a class that owns this many places may send another call. Each patient waiter adds a place.
    pub(super) fn has_room(&self, places: usize, patient_waiters: usize) -> bool {
        let window = (self.place_window + patient_waiters).min(MAX_WINDOW);
        !self.is_coalescing() || places < window && self.budget.allows_call(places)
    }

    pub(super) fn count_failures(&mut self, count: usize) {
        self.failures += count;
        if self.failures >= FAILURE_THRESHOLD {
            self.state = ThrottleState::Coalescing;
        } else if self.state == ThrottleState::Idle {
            self.state = ThrottleState::Observing;
        }
    }

    pub(super) fn place_granted(&mut self) {
        self.place_window = (self.place_window + 1).min(MAX_WINDOW);
    }

    /// A place leaves the queue unused, and `granted` others were granted while it waited.
    ///
    /// If the oldest waiter has run out of time, the queue is too long, and the window is halved. Many places are
    /// wasted in a row then, so halving stops at half of `granted`. A younger waiter may just have been cancelled,
    /// which happens in a healthy service too. Then the window only shrinks by one.
    pub(super) fn place_wasted(&mut self, by_oldest: bool, granted: usize) {
        let halved = self.place_window.max(granted) / 2;
        let smaller = if by_oldest { halved } else { self.place_window - 1 };
        self.place_window = smaller.clamp(1, self.place_window);
    }

    pub(super) fn close_place_window(&mut self) {
        self.place_window = 1;
    }

    /// Returns a timer that has to be started, and its duration.
    pub(super) fn next_timer(&mut self) -> Option<(Timer, Duration)> {
        let observation = (self.state != ThrottleState::Idle)
            .then_some((Timer::Observation, OBSERVATION_INTERVAL));
        let refill = self.budget.next_refill().map(|interval| (Timer::Refill, interval));
        let mut needed = observation.into_iter().chain(refill);
        let (timer, duration) = needed.find(|(timer, _)| !self.timers.contains(timer))?;
        self.timers.push(timer);
        Some((timer, duration))
    }

    pub(super) fn timer_fired(&mut self, timer: Timer) {
        self.timers.retain(|it| *it != timer);
        let goes_on = self.is_coalescing() && (self.failures > 0 || self.budget.has_backed_off());
        match timer {
            Timer::Refill => self.budget.add(1),
            Timer::Observation if goes_on => {
                self.failures = 0;
                self.budget.recover();
            }
            Timer::Observation => {
                *self = Self { timers: std::mem::take(&mut self.timers), ..Self::default() };
            }
        }
    }
}
