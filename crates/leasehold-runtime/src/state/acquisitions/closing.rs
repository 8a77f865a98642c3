//! Closes the table of acquisitions when the session ends.
//!
//! A drain ends all waits, but lets existing guards finish and their owners re-enter. The end of `Session::run` also tells
//! the guards to stop. Only a shutdown ends their holds, and it leaves that to the library's own guards, whose work has to stop
//! first. Each returns the acquisitions that the worker must then end on the server (I20).

use std::collections::HashSet;
use std::sync::Arc;

use leasehold_lua::Share;
use uuid::Uuid;

use super::{AcquisitionPhase, AcquisitionTable, Acquisitions, Cleanup, Outcome, Tracked};
use crate::error::{AcquireError, LostReason};
use crate::plan::{Calls, Plan};
use crate::state::schedule::Timer;
use crate::sync::MutexGuard;

/// An acquisition that has ended in this process, and has yet to end on the server.
type PendingCleanup = (Arc<Plan>, Calls, Cleanup);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Open,
    Draining,
    Closed,
}

/// An acquisition can join a hold that has the same lock and owner. A semaphore has no re-entry.
fn reentry_key(plan: &Plan) -> Option<(&[u8], &str)> {
    let is_reentrant = !matches!(plan.spec.share(), Share::Weight(_));
    is_reentrant.then(|| (&**plan.spec.key(), plan.acquisition.owner.as_str()))
}

/// Whether a guard has the hold, and has not lost it. A grant that has no guard yet is revoked, so that it never gets one.
fn keeps_guard(tracked: &Tracked) -> bool {
    matches!(&tracked.phase, AcquisitionPhase::Held(it) if !it.revoke() && it.known_loss().is_none())
}

impl AcquisitionTable {
    /// Whether an acquisition may begin. An upgrade or a downgrade counts as a re-entry.
    pub(super) fn accepts(&self, plan: &Plan) -> bool {
        match self.status {
            Status::Open => true,
            Status::Draining if plan.acquisition.is_plain => false,
            Status::Draining => {
                reentry_key(plan).is_some_and(|key| self.reentry_keys().any(|held| held == key))
            }
            Status::Closed => false,
        }
    }

    /// The lock and owner of each guard that is not known to be lost.
    fn reentry_keys(&self) -> impl Iterator<Item = (&[u8], &str)> {
        self.tracked.values().filter_map(|tracked| match &tracked.phase {
            AcquisitionPhase::Held(state) if state.has_guard() && state.known_loss().is_none() => {
                reentry_key(&tracked.plan)
            }
            AcquisitionPhase::Held(_) | AcquisitionPhase::Waiting(_) | AcquisitionPhase::Ending => {
                None
            }
        })
    }
}

impl Acquisitions {
    /// Whether acquires are accepted. That lasts into a drain, while jobs of a queue are running.
    pub(crate) fn is_open(&self) -> bool {
        self.table.lock().status == Status::Open
    }

    /// `false` during a drain, in which holders may still count a latch down.
    pub(crate) fn is_shut_down(&self) -> bool {
        self.table.lock().status == Status::Closed
    }

    /// How many guards have not been released or dropped.
    pub(crate) fn count_guards(&self) -> usize {
        let has_guard =
            |it: &&Tracked| matches!(&it.phase, AcquisitionPhase::Held(state) if state.has_guard());
        self.table.lock().tracked.values().filter(has_guard).count()
    }

    /// Lets [`close`](Self::close) spare this hold. Returns `false` if it is too late for that.
    pub(crate) fn spare(&self, uuid: Uuid) -> bool {
        let mut table = self.table.lock();
        let is_open = table.status == Status::Open && !self.stopping.is_cancelled();
        let Some(tracked) = table.tracked.get_mut(&uuid).filter(|_| is_open) else { return false };
        tracked.is_spared = true;
        true
    }

    /// From now on only re-entries can begin. Ends all waits, and the grants that are not in a guard yet.
    pub(crate) fn drain(&self) -> Vec<PendingCleanup> {
        let mut table = self.table.lock();
        table.status = Status::Draining;
        let held: HashSet<_> = table.reentry_keys().collect();
        let mut spared = HashSet::new();
        for (uuid, tracked) in &table.tracked {
            let reenters = tracked.number.is_none()
                && !tracked.plan.is_parked()
                && reentry_key(&tracked.plan).is_some_and(|key| held.contains(&key));
            // An adoption, an upgrade or a downgrade replaces an existing hold, which a cancellation would release.
            let continues_a_hold = reenters || tracked.cleanup == Cleanup::Release;
            let is_spared = match &tracked.phase {
                _ if continues_a_hold => true,
                AcquisitionPhase::Held(state) => !state.revoke(),
                AcquisitionPhase::Waiting(_) | AcquisitionPhase::Ending => false,
            };
            if is_spared {
                spared.insert(*uuid);
            }
        }
        self.end_all(table, |tracked| spared.contains(&tracked.plan.uuid()))
    }

    /// From now on nothing can begin. Ends all waits and holds, except those that are spared. With `keeps_guards`, the other
    /// guards keep their holds too, and are told to stop.
    pub(crate) fn close(&self, keeps_guards: bool) -> Vec<PendingCleanup> {
        let mut table = self.table.lock();
        table.status = Status::Closed;
        let ended = self.end_all(table, |it| it.is_spared || (keeps_guards && keeps_guard(it)));
        self.tell_guards(|it| !it.is_spared);
        ended
    }

    /// Closes the table, and forgets all but the guards, which are told to stop. Returns whether any is left.
    pub(crate) fn leave_to_guards(&self) -> bool {
        let mut table = self.table.lock();
        table.status = Status::Closed;
        drop(self.end_all(table, keeps_guard));
        self.tell_guards(|_| true);
        let mut table = self.table.lock();
        let is_held = |it: &Tracked| matches!(it.phase, AcquisitionPhase::Held(_));
        let _dropped_after_unlocking =
            Vec::from_iter(table.tracked.extract_if(|_, it| !is_held(it)));
        let is_any_left = !table.tracked.is_empty();
        drop(table);
        is_any_left
    }

    /// Closes the table, and ends every hold. Nothing is ended on the server any more.
    pub(crate) fn abandon(&self) {
        let mut table = self.table.lock();
        table.status = Status::Closed;
        drop(self.end_all(table, |_| false));
    }

    fn tell_guards(&self, which: impl Fn(&Tracked) -> bool) {
        let table = self.table.lock();
        let held = table.tracked.values().filter(|it| which(it)).filter_map(|it| match &it.phase {
            AcquisitionPhase::Held(state) => Some(state.clone()),
            AcquisitionPhase::Waiting(_) | AcquisitionPhase::Ending => None,
        });
        let held = Vec::from_iter(held);
        drop(table); // The callbacks may lock it.
        held.iter().for_each(|state| state.tell(LostReason::Shutdown));
    }

    fn end_all(
        &self,
        mut table: MutexGuard<'_, AcquisitionTable>,
        is_spared: impl Fn(&Tracked) -> bool,
    ) -> Vec<PendingCleanup> {
        for (key, _) in table.waiters_by_lock.drain() {
            self.schedule.remove(&Timer::Check(key));
        }
        let mut ending = Vec::new();
        for tracked in table.tracked.values_mut().filter(|tracked| !is_spared(tracked)) {
            let phase = std::mem::replace(&mut tracked.phase, AcquisitionPhase::Ending);
            ending.push((phase, tracked.plan.clone(), tracked.calls(), tracked.cleanup));
        }
        // The callbacks of a loss may lock the table.
        drop(table);
        self.stopping.cancel();
        self.closed.cancel();
        // A revoked grant keeps its lock closed, so it must not queue behind the cancellations of thousands of waiters.
        ending.sort_by_key(|(phase, ..)| !matches!(phase, AcquisitionPhase::Held(_)));
        let mut ended = Vec::new();
        for (phase, plan, calls, cleanup) in ending {
            match phase {
                AcquisitionPhase::Waiting(waiter) => {
                    plan.end_wait();
                    let closed = AcquireError::Closed { name: plan.name().clone() };
                    drop(waiter.send(Outcome::Refused(closed)));
                    ended.push((plan, calls, cleanup));
                }
                AcquisitionPhase::Held(state) => {
                    self.schedule.remove(&Timer::Renew(plan.uuid())); // I3
                    state.lose(LostReason::Shutdown);
                    // Nobody has worked under a revoked grant, so `hold_at_least` does not apply.
                    let is_revoked = state.check_not_revoked().is_err();
                    ended.push((
                        plan,
                        calls,
                        if is_revoked { Cleanup::Cancel } else { Cleanup::Release },
                    ));
                }
                AcquisitionPhase::Ending => {}
            }
        }
        ended
    }
}
