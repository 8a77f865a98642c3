//! The table's part in the checks of waiters (`worker/checks.rs`): which waiters need one, and what it has found.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::{AcquisitionPhase, Acquisitions, QueuePlace, Tracked, backoff};
use crate::clock::{Moment, now};
use crate::plan::Plan;
use crate::state::schedule::Timer;

impl Acquisitions {
    /// Schedules checks of all waiters for a lock. The regular check covers only the front waiters.
    pub(crate) fn check_all(&self, key: &Arc<[u8]>) {
        let timer = Timer::CheckAll(key.clone());
        if !self.schedule.has(&timer) {
            self.schedule.add(timer, now(), backoff);
        }
    }

    /// Brings the waiter's next check forward to `end`, when the hold that it waits for ends.
    pub(crate) fn check_by(&self, uuid: Uuid, end: Moment) {
        if let Some(tracked) = self.table.lock().tracked.get_mut(&uuid) {
            tracked.check_by = tracked.check_by.min(end);
            tracked.needs_check = true;
            self.schedule.bring_forward(&Timer::Check(tracked.plan.spec.key().clone()), end);
        }
    }

    /// Keeps the waiter's next check from giving way.
    pub(crate) fn require_check(&self, uuid: Uuid) {
        if let Some(tracked) = self.table.lock().tracked.get_mut(&uuid) {
            tracked.needs_check = true;
        }
    }

    /// The same for all waiters, including those whose callers have yet to read the reply to their acquire.
    pub(crate) fn require_all_checks(&self) {
        let mut table = self.table.lock();
        for tracked in table.tracked.values_mut() {
            tracked.needs_check = true;
        }
    }

    /// Since when the server has confirmed the places of all these waiters. `None` if their check must not give way, or if
    /// one of them is first and that is `spared`.
    pub(crate) fn oldest_confirmation(&self, plans: &[Arc<Plan>], spared: bool) -> Option<Moment> {
        let table = self.table.lock();
        let waiters = plans.iter().filter_map(|plan| table.tracked.get(&plan.uuid()));
        let is_routine = |it: &Tracked| !(it.needs_check || (spared && it.place.is_first));
        waiters.map(|it| it.place.confirmed.filter(|_| is_routine(it))).min()?
    }

    /// For how many locks the session has waiters.
    pub(crate) fn count_awaited_locks(&self) -> usize {
        self.table.lock().waiters_by_lock.len()
    }

    /// Returns the acquisitions that still wait, and counts the check that is about to be sent as in flight for each.
    ///
    /// Skips waiters whose place was confirmed less than `min_age` ago, but never the first waiter.
    pub(crate) fn begin_check(
        &self,
        plans: &[Arc<Plan>],
        min_age: Duration,
    ) -> Vec<(Arc<Plan>, QueuePlace)> {
        let mut table = self.table.lock();
        let at = now();
        let mut waiting = Vec::with_capacity(plans.len());
        for plan in plans {
            let tracked = table.tracked.get_mut(&plan.uuid());
            let still_waits =
                |tracked: &&mut Tracked| matches!(tracked.phase, AcquisitionPhase::Waiting(_));
            let is_due = |tracked: &&mut Tracked| {
                waiting.is_empty()
                    || tracked.place.is_first
                    || tracked.place.confirmed.is_none_or(|it| at.since(it) >= min_age)
            };
            if let Some(tracked) = tracked.filter(still_waits).filter(is_due) {
                tracked.in_flight += 1;
                // A check that comes before the end of the hold doesn't replace the one that its reminder asks for.
                tracked.needs_check = at < tracked.check_by && tracked.check_by != Moment::NEVER;
                waiting.push((plan.clone(), tracked.place));
            }
        }
        waiting
    }

    /// Stores the place reported by a check that was sent with the ticket `asked`, unless the ticket has changed since.
    pub(crate) fn placed(&self, uuid: Uuid, asked: u64, place: QueuePlace) {
        let mut table = self.table.lock();
        if table.tracked.get(&uuid).is_some_and(|it| it.place.ticket == asked) {
            table.move_to(uuid, place);
        }
    }

    /// Makes the next check put a waiter that missed its grant at the tail. Returns whether the waiter had a place to
    /// lose.
    #[must_use]
    pub(crate) fn to_tail(&self, uuid: Uuid) -> bool {
        let mut table = self.table.lock();
        let has_place = |it: &Tracked| it.number.is_some() && it.place.ticket != 0;
        let had_place = table.tracked.get(&uuid).is_some_and(has_place);
        table.move_to(uuid, QueuePlace::default());
        had_place
    }
}
