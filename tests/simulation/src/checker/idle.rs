//! No client waits for a free lock.

use std::time::Duration;

use tokio::time::Instant;

use super::Checker;
use crate::lock_state::LockState;
use crate::promises::Promise;

/// The longest time that a waiter may overlook a free lock. In case a message was lost, it asks once a second (I11).
pub(super) const LONGEST: Duration = Duration::from_millis(1200);

impl Checker {
    /// Checks the lock at this moment. The simulation calls this several times a second.
    pub(crate) fn check_idle(&self, lock: &LockState) {
        let now = Instant::now();
        let state = &mut *self.state.lock();
        let stuck = lock.stuck_waiter();
        let Some(label) = stuck.or(lock.waiters.first().map(|(label, _)| label.as_str())) else {
            state.free_since = None;
            return;
        };
        let is_excused = now < state.excuses.disturbed_until || state.stalling.contains(label);
        state.free_since =
            (stuck.is_some() && !is_excused).then(|| state.free_since.unwrap_or(now));
        self.case(Promise::NoIdleLock).excused_if(is_excused).fails_if(
            state.free_since.is_some_and(|since| since.elapsed() > LONGEST),
            format_args!("{label} waits although it could hold the lock"),
        );
    }
}
