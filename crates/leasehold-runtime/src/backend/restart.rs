//! The bounds on the batched calls of a connection.
//!
//! After a batch has timed out, few calls may be in flight, and replies raise that limit again, as in TCP's slow start.
//!
//! Redis reads from every connection before it replies to any. If a fleet resent all of its unanswered calls, each such turn could
//! outlast the response timeout, and the resends would never end. After a stall or an outage, the first quick reply lifts the
//! limit, so it costs at most one round trip.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::saturation::Pace;

/// I18: a script that runs this many calls usually takes less than a millisecond.
pub(super) const MAX_BATCH_SIZE: usize = 32;

/// Further calls stay in the queue, where they are dropped unsent if their callers give up.
pub(super) const MAX_BATCHES_IN_FLIGHT: usize = 32;

const FIRST: usize = 2;

/// From here on, only the number of batches is limited.
const LAST: usize = MAX_BATCH_SIZE * MAX_BATCHES_IN_FLIGHT;

/// How many batched calls may be in flight on each connection to one server. It outlives the connections, which timeouts replace.
pub(super) struct RestartWindow(AtomicUsize);

impl Default for RestartWindow {
    fn default() -> Self {
        Self(AtomicUsize::new(LAST))
    }
}

impl RestartWindow {
    /// How many more calls a connection may send.
    pub(super) fn room(&self, in_flight: usize) -> usize {
        self.0.load(Relaxed).saturating_sub(in_flight)
    }

    /// Whether it has no room for a whole batch.
    pub(super) fn is_narrow(&self) -> bool {
        self.room(0) < MAX_BATCH_SIZE
    }

    pub(super) fn timed_out(&self) {
        self.0.store(FIRST, Relaxed);
    }

    /// A call or a batch has got its reply. One quick reply proves little if the server `is_loaded`.
    pub(super) fn replied(&self, pace: Pace, is_loaded: bool) {
        let growth = match pace {
            Pace::Timely if !is_loaded => LAST,
            Pace::Timely => MAX_BATCH_SIZE,
            Pace::Excused | Pace::Steady | Pace::Late => 1,
            Pace::Saturated => 0,
        };
        self.0.fetch_add(growth, Relaxed);
    }

    /// Whether it limits nothing.
    pub(super) fn is_open(&self) -> bool {
        self.room(0) >= LAST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_closes_the_window_and_quick_replies_open_it() {
        let window = RestartWindow::default();
        assert!(window.is_open());
        window.timed_out();
        window.replied(Pace::Saturated, false);
        assert_eq!([0, 1, 5].map(|it| window.room(it)), [2, 1, 0]);
        window.replied(Pace::Timely, true);
        assert!(!window.is_narrow() && !window.is_open());
        window.replied(Pace::Timely, false);
        assert!(window.is_open());
    }
}
