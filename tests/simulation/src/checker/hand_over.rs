//! When a hold ends, the next waiter gets the lock at once (I21).

use super::{Checker, Queues};
use crate::lock_state::{Entry, LockState};
use crate::promises::Promise;

/// A script removes at most this many dead waiters. If there are more, the client calls it again.
pub(super) const MAX_DEAD: usize = 32;

impl Checker {
    /// Checks a command that has changed the lock. If it ended a hold, no waiter may be left that could hold the lock.
    pub(super) fn check_hand_over(&self, before: &LockState, now: &LockState, queues: &Queues<'_>) {
        // Others may have joined, because calls of several tasks travel together.
        let joined = now.waiters.iter().filter(|(_, waiter)| queues.has_joined(waiter)).count();
        let left = (before.queue_length + joined).saturating_sub(now.queue_length);
        // If waiters are unreachable, such calls may also remove some that were never in the queue before or afterwards.
        let is_crowded = before.queue_length + joined >= MAX_DEAD;
        let is_disturbed = self.state.lock().excuses.displaces_waiters();
        // Until the client calls the script again, the first waiter may wait although it could hold the lock.
        if left >= MAX_DEAD
            || before.waiters.is_empty() && joined == 0
            || before.head_could_hold().is_some()
        {
            return;
        }
        let has_ended = |hold: &Entry| now.holds.iter().all(|(_, other)| other.id != hold.id);
        // No script hands on a hold that has expired, even if the clock was set back afterwards.
        let has_expired = |hold: &Entry| before.now_ms + hold.left.as_millis() <= before.reached_ms;
        for (label, _) in before.holds.iter().filter(|(_, it)| has_ended(it) && !has_expired(it)) {
            let is_in_grace = self.state.lock().may_be_in_grace(label);
            let problem = |(waiter, _): &(String, _)| {
                format!("{label} ends its hold, but {waiter} does not get the lock")
            };
            self.case(Promise::HandOver)
                .excused_if(is_crowded && is_disturbed)
                .excused_if(is_in_grace)
                .fails_with(now.head_could_hold().map(problem));
        }
    }
}
