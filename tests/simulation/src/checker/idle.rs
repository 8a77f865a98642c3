//! No client waits for a free lock.

use std::time::Duration;

use tokio::time::Instant;

use super::{AFTERMATH, Checker, State};
use crate::lock_state::LockState;
use crate::promises::Promise;

/// The longest time that a waiter may overlook a free lock. In case a message was lost, it asks once a second (I11).
pub(super) const LONGEST: Duration = Duration::from_millis(1200);

/// While the server has a backlog, checks give way for up to this long.
const LONGEST_UNCHECKED: Duration = Duration::from_secs(6);

impl Checker {
    /// Checks the lock at this moment. The simulation calls this several times a second.
    pub(crate) fn check_idle(&self, lock: &LockState) {
        let State { idle, excuses, backlog, .. } = &mut *self.state.lock();
        let (now, stuck) = (Instant::now(), lock.stuck_waiter());
        // The stand-in for lost waiters has no client that could check.
        let Some((label, waiter)) =
            stuck.or(lock.waiters.first()).filter(|(_, it)| !it.is_stand_in())
        else {
            *idle = None;
            return;
        };
        // Only its own faults keep a waiter from checking, or leave its place behind.
        let is_excused = excuses.calls_hit_within(AFTERMATH, label, now)
            || excuses.may_return(label, Some(waiter))
            || excuses.prolonged.get(label).is_some_and(|(by, at)| now < *at + *by + AFTERMATH)
            || excuses.stalled_until.get(label).is_some_and(|end| now < *end + AFTERMATH);
        let since = idle.take().filter(|(id, _)| *id == waiter.id).map_or(now, |(_, since)| since);
        *idle = (stuck.is_some() && !is_excused).then(|| (waiter.id.clone(), since));
        let is_unchecked =
            backlog.postponed_checks.is_some_and(|at| since < at + LONGEST_UNCHECKED);
        let longest = LONGEST + LONGEST_UNCHECKED * is_unchecked.into();
        self.case(Promise::NoIdleLock).excused_if(is_excused).fails_if(
            stuck.is_some() && since.elapsed() > longest,
            format_args!("{label} waits although it could hold the lock"),
        );
    }

    /// Whether a fault may have kept this request out of the queue since this time.
    pub(crate) fn was_kept_out(&self, label: &str, since: Instant) -> bool {
        let State { quarantine, excuses, .. } = &*self.state.lock();
        excuses.calls_hit(label, since)
            || excuses.could_not_connect(label, since)
            || excuses.lost_data(since)
            || quarantine.was_in_force(since)
    }
}
