//! A suspend of the clients' machine counts towards leases, so it excuses no overlap of guards. The timers of the
//! simulation do not count it.

use std::time::Duration;

use tokio::time::Instant;

use super::{Checker, Excuses, Reach};

impl Checker {
    /// Excuses the same as a network that is silent for this long.
    pub(crate) fn suspended_for(&self, span: Duration) {
        self.state.lock().excuses.suspends.push((Instant::now(), span));
        self.silent_for(Reach::Everybody, Duration::ZERO);
    }

    /// The sum of all suspends since this time.
    pub(crate) fn suspended_since(&self, since: Instant) -> Duration {
        self.state.lock().excuses.suspended_since(since)
    }
}

impl Excuses {
    pub(super) fn suspended_since(&self, since: Instant) -> Duration {
        self.suspends.iter().filter(|(time, _)| *time >= since).map(|(_, span)| *span).sum()
    }
}
