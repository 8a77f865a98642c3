//! Turns grants into holds, and dispatches the session's other Pub/Sub messages.
//!
//! A release *grants* the lock to the next waiter, with a short *grant lease*. The session learns of that from a
//! message or from a periodic check (`checks.rs`). Either may be late, and a guard must not outlast its lease (I2). So:
//!
//! - If at least a third of the grant lease is known to be left, the waiter gets the hold at once.
//! - Otherwise the grant's first renewal, its *claim*, comes before the waiter gets it.
//! - If the grant has expired, the waiter has *missed* it, and goes to the tail of the queue or fails.
//!
//! What is left of a grant lease follows from the server's time in an earlier reply. It counts as unknown if that reply is
//! older than 10 s, or if the grant seems newer than its message, which means that the server's clock was set forward.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_lua::wire::Push;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::cleanup::give_back;
use super::polling::Pace;
use crate::clock::{Moment, Sample, now, sleep_until};
use crate::error::{AcquireError, LostReason};
use crate::handle::{Core, Task};
use crate::ops::{Renewed, miss_turn, watch_grant};
use crate::options::whole_ms;
use crate::plan::{Calls, News, Plan};
use crate::state::{Cleanup, Grantee, HoldState, Outcome, Timer};
use crate::sync::Mutex;

/// The server's clock must have been read this recently to show how old a grant is.
const MAX_CLOCK_SAMPLE_AGE: Duration = Duration::from_secs(10);

/// Uncollected grants are looked for at most this often.
const SWEEP_INTERVAL: Duration = Duration::from_millis(10);

/// Notifies waiters and holders of what the server has decided.
#[derive(Clone)]
pub(super) struct Grants {
    pub(super) core: Arc<Core>,
    /// The worker's own queue.
    pub(super) tasks: mpsc::UnboundedSender<Task>,
    pub(super) pace: Arc<Pace>,
    /// The grants of the last turn, in the order of their collection deadlines.
    pub(super) recent: Arc<Mutex<VecDeque<(Moment, Uuid)>>>,
}

impl Grants {
    pub(super) fn give(&self, task: Task) {
        drop(self.tasks.send(task)); // If the worker has stopped, everything has ended.
    }

    /// Whether the waiters for this key can count on a message.
    pub(super) fn gets_messages(&self, key: &[u8]) -> bool {
        self.core.inboxes.is_up_for(key) && !self.pace.polls(key)
    }

    /// A message arrived. This runs in the driver of the connection, so it must not wait.
    pub(super) fn receive(&self, push: Push) {
        let (Push::Granted { uuid, .. }
        | Push::Forced { uuid }
        | Push::Adopted { uuid }
        | Push::Refused { uuid }
        | Push::Cancelled { uuid }
        | Push::Over { uuid, .. }) = &push
        else {
            return;
        };
        let Ok(uuid) = Uuid::parse_str(uuid) else { return };
        match push {
            Push::Granted { token, lease_ms, at_us, .. } => {
                self.granted(uuid, token, Duration::from_millis(lease_ms), at_us);
            }
            Push::Forced { .. } => self.ended(uuid, LostReason::ForceReleased),
            Push::Adopted { .. } => self.ended(uuid, LostReason::NotOwner),
            // The semaphore's limit fell below this waiter's permits. If it has been raised since, a check may have put
            // the waiter back into the queue, where the lock would be granted to nobody.
            Push::Refused { .. } => {
                self.refused(uuid, true, |name| AcquireError::NeverFits { name });
            }
            Push::Cancelled { .. } => {
                self.refused(uuid, false, |name| AcquireError::Cancelled { name });
            }
            // I25: a reminder reuses a latch's message, with state 0. `round` is then the time until the current hold
            // ends. Round up to the next millisecond.
            Push::Over { round: left_ms, state: 0, .. } => {
                let end = now().plus(Duration::from_millis(left_ms.saturating_add(1)));
                self.core.acquisitions.check_by(uuid, end);
            }
            Push::Over { uuid, round, state } => {
                self.core.topics.pushed(&uuid, News { round, state });
            }
            Push::Proof { .. } => {}
        }
    }

    /// Handles a message about a grant. The grant has to be claimed unless enough of its lease is known to be left.
    /// The message is ignored if the acquisition holds the lock already, or if the call that ends it will undo this
    /// grant.
    fn granted(&self, uuid: Uuid, token: u64, lease: Duration, at_us: u64) {
        let core = &self.core;
        let received = now();
        let plan = match core.acquisitions.pushed(uuid, at_us) {
            Some(Grantee::Waiting(plan)) => plan,
            Some(Grantee::Finished(waiter)) => {
                return self.give(Task::Run(Box::pin(give_back(core.clone(), waiter))));
            }
            None => {
                mark!("a push arrived for nobody");
                return;
            }
        };
        core.counters.pushed_grants.fetch_add(1, Ordering::Relaxed);
        if core.is_in_grace(plan.spec.key()) {
            return; // I30: the first check after the grace shows whether the grant still stands.
        }
        let fresh = |sample: &Sample| received.since(sample.sent) <= MAX_CLOCK_SAMPLE_AGE;
        let sample = core.clock_sample(plan.spec.key(), at_us).filter(fresh);
        let drift = core.settings.drift;
        let min_remaining = core.settings.min_grant_left(plan.options(), Some(lease));
        match sample.map(|sample| drift.deadline_of_push(sample, at_us, lease, received)) {
            Some(deadline) if deadline.since(received) >= min_remaining => {
                self.grant(&plan, token, deadline);
            }
            Some(_) | None => self.start_claim(plan, token),
        }
    }

    pub(super) fn start_claim(&self, plan: Arc<Plan>, token: u64) {
        plan.acquisition.unclaimed_token.store(token, Ordering::Relaxed);
        self.give(Task::Claim { plan, token });
    }

    /// A waiting acquisition becomes a hold, which its waiter has yet to collect: see `ops/uncollected.rs`.
    pub(super) fn grant(&self, plan: &Arc<Plan>, token: u64, deadline: Moment) {
        let core = &self.core;
        core.saw_token(token);
        // A check can overtake the claim of an expired grant, and get the lock again after later waiters have had it.
        let unclaimed = plan.acquisition.unclaimed_token.swap(0, Ordering::Relaxed);
        if (1..token).contains(&unclaimed)
            && core.acquisitions.waiting(plan.uuid()).is_some()
            && let Err(error) = miss_turn(core, plan)
        {
            return self.refuse(plan, true, error);
        }
        let granted = core.acquisitions.grant(plan, token, deadline, &core.events);
        let Some((state, waiter)) = granted else { return };
        watch_grant(core, &state);
        self.expire_unless_collected(&state);
        // If the waiter never collects the grant, the session's other waiters may get the lock when the grant ends.
        core.schedule.bring_forward(&Timer::Check(plan.spec.key().clone()), deadline);
        // If the send fails, the future was dropped just now, and its `Drop` has the worker end the hold.
        drop(waiter.send(Outcome::Granted(state)));
    }

    /// Gives the waiter one turn to collect its grant. Nearly all do so at once, so a timer for each would be wasted.
    fn expire_unless_collected(&self, state: &HoldState) {
        let deadline = now().plus(self.core.settings.turn);
        if state.set_collection_deadline(deadline, None) {
            let mut recent = self.recent.lock();
            recent.push_back((deadline, state.plan.uuid()));
            if recent.len() == 1 {
                self.give(Task::Run(Box::pin(self.clone().sweep(deadline))));
            }
        }
    }

    /// Releases the recent grants that miss their deadlines, until there are none.
    async fn sweep(self, mut next: Moment) {
        loop {
            sleep_until(next).await;
            let at = now();
            let (due, first) = {
                let mut recent = self.recent.lock();
                let count = recent.partition_point(|(deadline, _)| *deadline <= at);
                (Vec::from_iter(recent.drain(..count)), recent.front().map(|(first, _)| *first))
            };
            due.into_iter().for_each(|(_, uuid)| self.release_if_forfeited(uuid));
            let Some(first) = first else { return };
            next = first.max(at.plus(SWEEP_INTERVAL));
        }
    }

    fn refused(
        &self,
        uuid: Uuid,
        may_be_queued: bool,
        error: impl FnOnce(crate::name::Name) -> AcquireError,
    ) {
        if let Some(plan) = self.core.acquisitions.waiting(uuid) {
            self.refuse(&plan, may_be_queued, error(plan.name().clone()));
        }
    }

    /// Ends a wait with an error. If the waiter `may_be_queued` still, it has to leave the queue, or the lock would be
    /// granted to nobody (I9).
    pub(super) fn refuse(&self, plan: &Arc<Plan>, may_be_queued: bool, error: AcquireError) {
        let Some((waiter, calls)) = self.core.acquisitions.refuse(plan.uuid()) else { return };
        if may_be_queued || calls == Calls::InFlight {
            self.give(Task::End { plan: plan.clone(), calls, cleanup: Cleanup::Cancel });
        } else {
            self.core.acquisitions.forget(plan.uuid());
        }
        drop(waiter.send(Outcome::Refused(error)));
    }

    /// Records that another client has ended a hold, by force or by adopting it.
    fn ended(&self, uuid: Uuid, reason: LostReason) {
        if let Some(state) = self.core.acquisitions.held(uuid) {
            self.core.schedule.remove(&Timer::Renew(uuid));
            state.lose(reason);
        }
    }

    /// Handles a grant that expired before its waiter got it. The waiter joins the tail of the queue, or fails.
    pub(super) fn missed(&self, plan: &Arc<Plan>) {
        mark!("a grant ran out before its waiter heard of it");
        let acquisitions = &self.core.acquisitions;
        plan.acquisition.unclaimed_token.store(0, Ordering::Relaxed);
        // A claim and a check may both report the same grant.
        let is_news = match plan.options().keep_turn {
            Some(_) => acquisitions.waiting(plan.uuid()).is_some(),
            None => acquisitions.to_tail(plan.uuid()),
        };
        if is_news && let Err(error) = miss_turn(&self.core, plan) {
            self.refuse(plan, true, error);
        }
        self.check_now(plan);
    }

    /// Releases a grant that its waiter has not collected in time.
    pub(super) fn release_if_forfeited(&self, uuid: Uuid) {
        let acquisitions = &self.core.acquisitions;
        if let Some(state) = acquisitions.held(uuid).filter(|state| state.is_forfeited())
            && let Some(calls) = acquisitions.end(uuid)
        {
            state.lose(LostReason::Expired);
            self.give(Task::End { plan: state.plan.clone(), calls, cleanup: Cleanup::Release });
        }
    }

    fn check_now(&self, plan: &Plan) {
        self.core.acquisitions.require_check(plan.uuid());
        for timer in [Timer::Check, Timer::CheckAll] {
            self.core.schedule.bring_forward(&timer(plan.spec.key().clone()), now());
        }
    }
}

/// Renews a grant by one grant lease, because it may be about to expire, and then hands it to its waiter. `token` came
/// with the grant. If that grant has expired and the same waiter was granted the lock again, the reply has a larger
/// token.
pub(super) async fn claim(grants: Grants, plan: Arc<Plan>, token: u64) {
    let core = &grants.core;
    if core.acquisitions.waiting(plan.uuid()).is_none() {
        return;
    }
    let sent = now();
    let lease = core.settings.first_lease(plan.options());
    let call = plan.renew(whole_ms(lease));
    let changes = core.topology.shards.changes();
    let reply = core.background.call(&call, core.settings.timeouts.response).await;
    if !core.may_use_grant(plan.spec.key(), changes) {
        return grants.check_now(&plan);
    }
    match reply.map_or_else(Renewed::Failed, |reply| Renewed::one(&reply)) {
        Renewed::Held { token: present, left_ms } => {
            let deadline = core.deadline(sent, left_ms, lease);
            if deadline.passed() {
                grants.missed(&plan);
            } else {
                mark!(if present > token, "a claim met a later grant");
                grants.grant(&plan, token.max(present), deadline);
            }
        }
        Renewed::Lost(_) => grants.missed(&plan),
        Renewed::Failed(_) => grants.check_now(&plan), // The check finds out what happened.
    }
}
