//! A waiter that does not listen stops nobody, unless it is expected. Then it is not passed (I21).

use std::collections::BTreeSet;

use super::hand_over::MAX_DEAD;
use super::{Checker, Queues, State};
use crate::lock_state::{Entry, LockState};
use crate::promises::Promise;

/// The ids of waiters that left the queue without a grant while they were expected. Their clients have ended them, so
/// they never return.
#[derive(Debug, Default)]
pub(super) struct Departures(BTreeSet<String>);

impl Checker {
    /// Checks a command that has changed the lock.
    pub(super) fn check_absence(&self, before: &LockState, now: &LockState, queues: &Queues<'_>) {
        let mut state = self.state.lock();
        let is_in_grace = now.waiters.iter().any(|(label, _)| state.may_be_in_grace(label));
        let State { departures: Departures(left), excuses, .. } = &mut *state;
        if now.has_parts {
            return;
        }
        let joined: Vec<_> = now.waiters.iter().filter(|(_, it)| queues.has_joined(it)).collect();
        // A waiter that wants more permits than a new limit is removed, and may return if the limit rises again.
        let has_left = |it: &&Entry| {
            now.still_expects(it)
                && now.limit == 0
                && !it.is_stand_in()
                && queues.has_left(it)
                && now.holds.iter().all(|(_, hold)| hold.id != it.id)
        };
        left.extend(
            before.waiters.iter().map(|(_, it)| it).filter(has_left).map(|it| it.id.clone()),
        );
        for (label, waiter) in joined.iter().filter(|_| now.limit == 0) {
            self.case(Promise::ExpectedWaiters)
                .excused_if(excuses.may_return(label, Some(waiter)))
                .fails_if(
                    left.contains(&waiter.id),
                    format_args!("{label} was passed although it was expected"),
                );
        }
        // The script that added a waiter has also served the first ones.
        let has_settled = !joined.is_empty() && before.queue_length < MAX_DEAD;
        if let Some((label, first)) = now.waiters.first().filter(|_| has_settled) {
            self.case(Promise::AbsentWaiters)
                .excused_if(is_in_grace || excuses.may_spare_absent_waiters())
                .fails_if(
                    first.is_absent,
                    format_args!("{label} does not listen, but stays first in the queue"),
                );
        }
    }
}
