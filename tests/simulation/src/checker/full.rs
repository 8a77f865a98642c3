//! A full server refuses new locks, so that it does not grow. It still renews and releases holds.

use std::time::Duration;

use tokio::time::Instant;

use super::{Checker, Excuses};
use crate::promises::Promise;

/// How long a refusal may take to reach a task. It may have been meant for the call of another task of a passing mutex.
const DELIVERY: Duration = Duration::from_millis(5);

impl Excuses {
    /// Whether the servers were full at any moment since this time.
    pub(super) fn was_full(&self, since: Instant) -> bool {
        self.full.is_some_and(|(_, end)| since <= end + DELIVERY)
    }
}

impl Checker {
    /// The servers are full until this time. This excuses only refusals for lack of memory.
    pub(crate) fn full_until(&self, end: Instant) {
        let (full, now) = (&mut self.state.lock().excuses.full, Instant::now());
        let (start, known) = full.filter(|(_, known)| *known > now).unwrap_or((now, end));
        *full = Some((start, known.max(end)));
    }

    /// Checks a request that began at `since`, for a lock that was never used before.
    pub(crate) fn new_lock_requested(&self, label: &str, since: Instant, is_acquired: bool) {
        let full = self.state.lock().excuses.full;
        if full.is_some_and(|(start, end)| start < since && Instant::now() < end) {
            self.case(Promise::FullServer).fails_if(
                is_acquired,
                format_args!("{label} acquires a new lock on a full server"),
            );
        }
    }
}
