//! Measures the time for which a blocked thread has kept a task from running.

use std::time::Duration;

use super::controller::MAX_QUEUEING_DELAY;
use crate::clock::{Moment, now};
use crate::tokio_quirks::was_blocked;

pub(super) struct Gaps {
    pub(super) awake_until: Moment,
    pub(super) total: Duration,
}

impl Gaps {
    /// Call this every [`MAX_QUEUEING_DELAY`].
    pub(super) fn wake(&mut self) {
        let at = now();
        if was_blocked(self.awake_until, MAX_QUEUEING_DELAY) {
            self.total += at.since(self.awake_until);
        }
        self.awake_until = at;
    }
}
