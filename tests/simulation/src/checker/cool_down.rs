//! The first waiter gets the lock when a cool-down ends, and does not sleep until its next regular check (I25).

use std::time::Duration;

use tokio::time::Instant;

use super::{Checker, State};
use crate::lock_state::LockState;
use crate::promises::Promise;

/// The time for a reminder and a check. The server's clock may also be one percent slow.
const LATEST: Duration = Duration::from_millis(100);

impl Checker {
    /// Checks a command that has changed the lock.
    pub(super) fn check_reminder(&self, now: &LockState) {
        let State { reminded, excuses, .. } = &mut *self.state.lock();
        if let Some((id, end)) = reminded.take()
            && let Some((label, _)) = now.holds.iter().find(|(_, hold)| hold.id == id)
        {
            let late = end.elapsed();
            // The server knows the tasks that share passing permits only by the label of their request.
            let mut stalled = excuses.stalled_until.iter().filter(|(_, until)| **until >= end);
            let stalls = stalled.any(|(it, _)| {
                it.strip_prefix(label).is_some_and(|rest| rest.is_empty() || rest.starts_with(", "))
            });
            self.case(Promise::Reminder)
                .excused_if(excuses.displaces_waiters() || stalls)
                .fails_if(
                    late > LATEST,
                    format_args!("{label} gets the lock {late:?} after a cool-down"),
                );
        }
        // Nothing else is in the way of this waiter.
        if let ([(_, hold)], [(_, first), ..]) = (&*now.holds, &*now.waiters)
            && hold.is_cooling()
            && !now.has_parts
            && !first.is_stand_in()
            && !excuses.displaces_waiters()
        {
            *reminded = Some((first.id.clone(), Instant::now() + hold.left.max(now.cool_down)));
        }
    }
}
