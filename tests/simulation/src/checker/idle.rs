//! No client waits for a free lock.

use std::time::Duration;

use tokio::time::Instant;

use super::Checker;
use crate::lock_state::LockState;

/// The longest time that a waiter may overlook a free lock. In case a message was lost, it asks once a second (I11).
pub(super) const LONGEST: Duration = Duration::from_millis(1200);

impl Checker {
    /// Checks the lock at this moment. The simulation calls this several times a second.
    pub(crate) fn check_idle(&self, lock: impl FnOnce() -> LockState) {
        let now = Instant::now();
        let mut state = self.state.lock();
        if now < state.excuses.disturbed_until {
            state.free_since = None;
            return;
        }
        let lock = lock();
        let Some(waiter) = lock.stuck_waiter().filter(|label| !state.stalling.contains(*label))
        else {
            state.free_since = None;
            return;
        };
        let since = *state.free_since.get_or_insert(now);
        drop(state);
        if since.elapsed() > LONGEST {
            self.fail(format_args!("{waiter} waits although it could hold the lock"));
        }
    }
}
