//! Cancel safety for an *acquisition*, which is one attempt to get a lock.
//!
//! A future can be dropped after Redis has queued or granted its acquisition. So [`InFlight`] registers the acquisition
//! with the session before the first call, and owns it until it becomes a [`Hold`]. The outcome is either the reply to
//! a call, or a *decision* that the worker sends over a channel: a grant that it has learned of, or a refusal, as in a
//! shutdown.
//!
//! ```text
//!  begin ──> sent ──> queued ──> granted ──> Hold
//!              │         │          │
//!              └─────────┴──────────┴──> dropped: the worker ends it on the server
//! ```
//!
//! Acquires, adoptions, upgrades, downgrades and multi-locks all use this type. Wherever their futures are dropped, the
//! one `Drop` below cleans up (I9).

use std::pin::pin;
use std::sync::Arc;

use leasehold_lua::Call;
use leasehold_lua::reply::{AcquireReply, ReleaseReply};
use tokio::sync::oneshot;

use super::attempts::NoAnswer;
use super::hold::Hold;
use super::retry::{Answer, Caller, send, send_while};
use super::uncollected::watch_grant;
use crate::clock::Moment;
use crate::error::{AcquireError, BackendError, LostReason};
use crate::handle::SessionHandle;
use crate::plan::{Calls, Plan};
use crate::state::{Cleanup, HoldState, Outcome, Timer};
use crate::tokio_quirks::with_unconstrained_first_poll;

/// An acquisition whose outcome is open. Dropping it cleans up.
pub(crate) struct InFlight {
    pub(crate) session: SessionHandle,
    pub(crate) plan: Arc<Plan>,
    outcome: oneshot::Receiver<Outcome>,
    cleanup: Cleanup,
    /// The server may know the acquisition.
    known: bool,
    /// Set when the acquisition is withdrawn.
    withdrawn: Option<Calls>,
    finished: bool,
}

/// The lock was granted meanwhile. That is the acquisition's [decision](InFlight::decision).
pub(crate) struct Granted;

/// The reply to a call, or a decision that the worker made before it arrived.
pub(crate) enum Reply {
    Answer(Answer),
    Decided(Outcome),
}

impl InFlight {
    /// Begins an acquisition; `None` after a shutdown. An acquisition that replaces a hold needs [`Cleanup::Release`],
    /// because `hold_at_least` applies as soon as one of its calls has run.
    pub(crate) fn begin(
        session: &SessionHandle,
        plan: Arc<Plan>,
        cleanup: Cleanup,
    ) -> Option<Self> {
        let (waiter, outcome) = oneshot::channel();
        let begun = session.core.acquisitions.begin(&plan, waiter, cleanup);
        let session = session.clone();
        begun.then_some(Self {
            session,
            plan,
            outcome,
            cleanup,
            known: false,
            withdrawn: None,
            finished: false,
        })
    }

    /// Sends a call until it is answered, unless the worker decides first: by a message that grants the lock, or a
    /// shutdown.
    pub(crate) async fn send(&mut self, call: &Call, until: Moment) -> Result<Reply, NoAnswer> {
        self.send_with(&mut [], Caller::User, &Arc::new(call.clone()), until).await
    }

    /// Like [`send`](Self::send), for a call that also covers the acquisitions in `others`.
    pub(crate) async fn send_with(
        &mut self,
        others: &mut [Self],
        caller: Caller,
        call: &Arc<Call>,
        until: Moment,
    ) -> Result<Reply, NoAnswer> {
        // If the dispatcher is sending, the waiter may have ended the acquisition during an earlier call.
        if self.outcome.is_terminated() {
            return Ok(Reply::Decided(self.decision().await));
        }
        let core = &self.session.core;
        let own = self.plan.uuid();
        let uuids: Vec<_> = others.iter().map(|it| it.plan.uuid()).collect();
        let all = || std::iter::once(own).chain(uuids.iter().copied());
        let known = std::mem::replace(&mut self.known, true);
        for other in &mut *others {
            other.known = true;
        }
        let sent = || {
            for uuid in all() {
                core.acquisitions.sent(uuid);
            }
        };
        sent();
        // Never resend after a cancellation: only a tombstone would reject the call, and a failover may lose it.
        let is_wanted = || !core.acquisitions.has_ended(own);
        let decided = &mut self.outcome;
        let first = pin!(async {
            tokio::select! {
                biased;
                Ok(outcome) = decided => Err(outcome),
                answer = send_while(core, caller, call, until, is_wanted, sent) => Ok(answer),
            }
        });
        let answer = match with_unconstrained_first_poll(first).await {
            Ok(answer) => answer,
            Err(outcome) => return Ok(Reply::Decided(outcome)),
        };
        let surely_not_run = answer.as_ref().is_err_and(|failed| !failed.doubtful);
        if answer.is_ok() || surely_not_run {
            for uuid in all() {
                core.acquisitions.answered(uuid);
            }
        }
        if surely_not_run {
            self.known = known;
            for other in &mut *others {
                other.known = known;
            }
        }
        answer.map(Reply::Answer)
    }

    /// Waits for the worker's decision.
    pub(crate) async fn decision(&mut self) -> Outcome {
        let decided =
            if self.outcome.is_terminated() { None } else { (&mut self.outcome).await.ok() };
        let closed = || Outcome::Refused(AcquireError::Closed { name: self.plan.name().clone() });
        decided.unwrap_or_else(closed)
    }

    /// The worker's decision, if there is one already.
    pub(crate) fn try_decision(&mut self) -> Option<Outcome> {
        self.outcome.try_recv().ok()
    }

    /// Leaves the queue, and learns who holds the lock. Returns `Ok(None)` without a usable reply by `until`; the
    /// worker then cleans up after the drop. Returns `Err` if a grant has won the race, locally or on the server.
    pub(crate) async fn withdraw(
        &mut self,
        until: Moment,
    ) -> Result<Option<ReleaseReply>, Granted> {
        let core = &self.session.core;
        let uuid = self.plan.uuid();
        let (waiter, calls) = core.acquisitions.refuse(uuid).ok_or(Granted)?;
        // I9: this call leaves a grant in place. So until its reply is read, `Drop` must request a real release.
        self.withdrawn = Some(calls);
        let call = self.plan.leave(calls, core.terms());
        let Ok(answer) = send(core, Caller::User, &call.into(), until).await else {
            return Ok(None);
        };
        if let Ok((AcquireReply::Taken { token, left_ms, .. }, _)) =
            AcquireReply::decode(&answer.reply)
        {
            let deadline = core.deadline(answer.sent, left_ms, self.plan.options().lease);
            let may_keep = core.may_use_grant(self.plan.spec.key(), answer.changes);
            let kept = if may_keep { self.keep(token, deadline) } else { None };
            let Some(state) = kept else { return Ok(None) };
            drop(waiter.send(Outcome::Granted(state)));
            return Err(Granted);
        }
        let reply = ReleaseReply::decode(&answer.reply).ok();
        if reply.as_ref().is_some_and(|reply| !reply.again()) {
            self.finished = true;
            core.acquisitions.finish(uuid);
        }
        Ok(reply)
    }

    /// Keeps a grant that raced with the withdrawal, unless it is so close to expiry that it would need a renewal
    /// first.
    fn keep(&mut self, token: u64, deadline: Moment) -> Option<Arc<HoldState>> {
        let core = &self.session.core;
        core.saw_token(token);
        if deadline.left() < core.settings.min_grant_left(self.plan.options(), None) {
            return None;
        }
        let state = HoldState::new(self.plan.clone(), token, deadline, core.events.clone());
        let state = Arc::new(state);
        if !core.acquisitions.keep(&state) {
            return None;
        }
        self.withdrawn = None;
        Some(state)
    }

    /// Records that the server stores nothing for this acquisition. Unanswered calls may still arrive there.
    pub(crate) fn nothing_left(&mut self) {
        self.known = false;
    }

    /// Turns a grant from a reply into a hold. `Err` if the worker has decided meanwhile.
    pub(crate) fn into_hold(mut self, token: u64, deadline: Moment) -> Result<Hold, Self> {
        match self.grant(token, deadline) {
            Some(state) => Ok(self.granted(state)),
            None => Err(self),
        }
    }

    /// Records a grant from a reply, for the waiter to [collect](Self::decide) later. `None` if the worker has decided.
    pub(crate) fn grant(&mut self, token: u64, deadline: Moment) -> Option<Arc<HoldState>> {
        let core = &self.session.core;
        core.saw_token(token);
        let (state, _waiter) =
            core.acquisitions.grant(&self.plan, token, deadline, &core.events)?;
        watch_grant(core, &state);
        // Otherwise dropping `_waiter` would wake the current task, and tokio would wake another thread to run it.
        self.outcome.close();
        Some(state)
    }

    /// Collects the outcome: a grant becomes a hold, and a refusal an error.
    pub(crate) fn decide(mut self, outcome: Outcome) -> Result<Hold, AcquireError> {
        match outcome {
            Outcome::Granted(state) if state.known_loss() == Some(LostReason::Shutdown) => {
                Err(AcquireError::Closed { name: self.plan.name().clone() })
            }
            Outcome::Granted(state) => Ok(self.granted(state)),
            Outcome::Refused(error) => Err(error),
        }
    }

    /// Passes the responsibility for cleanup to a new hold.
    fn granted(&mut self, state: Arc<HoldState>) -> Hold {
        self.finished = true;
        if state.collect() {
            // Remove the watchdog's timer for the uncollected grant. The hold schedules its own renewals.
            self.session.core.schedule.remove(&Timer::Renew(self.plan.uuid()));
        }
        Hold::new(self.session.clone(), state)
    }

    pub(crate) fn failed(&self, source: BackendError) -> AcquireError {
        AcquireError::Backend { name: self.plan.name().clone(), source }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if !self.finished && self.session.core.opener.is_forked_child() {
            return;
        }
        self.plan.end_wait();
        if self.finished {
            return;
        }
        let acquisitions = &self.session.core.acquisitions;
        let uuid = self.plan.uuid();
        match self.withdrawn.or_else(|| acquisitions.end(uuid)) {
            Some(Calls::Answered) if !self.known => acquisitions.forget(uuid),
            Some(calls) => self.session.end(&self.plan, calls, self.cleanup),
            None => {} // Somebody else is ending it.
        }
    }
}
