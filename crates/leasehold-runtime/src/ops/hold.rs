//! The value that owns a hold.

use std::sync::Arc;
use std::time::Duration;

use crate::clock::{Moment, now, sleep_until};
use crate::error::{AcquireError, Lost, LostReason};
use crate::handle::SessionHandle;
use crate::owner::Owner;
use crate::plan::Calls;
use crate::state::{Cleanup, HoldState, Job};

/// The only value that owns a hold. The session renews it while it exists.
///
/// Dropping it has the worker release the hold: that never blocks, never panics, and needs no runtime.
pub(crate) struct Hold {
    pub(crate) session: SessionHandle,
    pub(crate) state: Arc<HoldState>,
    /// How long after the end of its wait the grant was found. The steps that follow have that much less time.
    pub(crate) overdue: Duration,
    /// The hold is in a guard, so somebody relies on it.
    guarded: bool,
    finished: bool,
}

impl Hold {
    pub(crate) fn new(session: SessionHandle, state: Arc<HoldState>) -> Self {
        let hold =
            Self { session, state, overdue: Duration::ZERO, guarded: false, finished: false };
        hold.schedule();
        hold
    }

    fn schedule(&self) {
        self.renew_at(self.state.first_renewal());
    }

    /// The gate has replaced the deadline, perhaps by an earlier one.
    pub(super) fn reschedule(&self) {
        self.session.core.schedule.remove(&self.job());
        self.schedule();
    }

    /// Brings the first renewal forward, for a hold that continues an earlier one: it is due when that one's was.
    /// Otherwise a hold that is exchanged again and again would not be renewed until shortly before its end.
    pub(crate) fn continues(self) -> Self {
        let left = self.state.deadline().left();
        self.renew_at(now().plus(left.saturating_sub(self.lease() / 3 * 2)));
        self
    }

    pub(super) fn lease(&self) -> Duration {
        self.state.plan.options().lease
    }

    fn renew_at(&self, due: Moment) {
        self.session.core.schedule.add_renewal(&self.state, due);
    }

    fn job(&self) -> Job {
        Job::Renew(self.state.plan.uuid())
    }

    /// Less than a tenth of the first lease is not worth having.
    pub(crate) fn check_validity(&self) -> Result<(), AcquireError> {
        let (plan, remaining) = (&self.state.plan, self.state.remaining());
        if remaining.is_zero()
            && let Some(reason) = self.state.known_loss()
        {
            return Err(AcquireError::lost(plan.name().clone(), reason));
        }
        if remaining < self.session.core.settings.first_lease(plan.options()) / 10 {
            return Err(AcquireError::ValidityTooShort { name: plan.name().clone(), remaining });
        }
        Ok(())
    }

    /// Whether the lease is fixed, and more than a tenth of it has passed, apart from the time `spent` on purpose.
    pub(crate) fn is_short(&self, spent: Duration) -> bool {
        !self.state.plan.options().renewed && self.state.remaining() + spent < self.lease() * 9 / 10
    }

    /// The hold goes into a guard. From now on a loss is reported, and `hold_at_least` and `hold_at_most` count. The
    /// hold may have waited for this: for other members of a multi-lock, for replicas, or for its future to be polled.
    pub(crate) fn hand_out(mut self) -> Self {
        if !std::mem::replace(&mut self.guarded, true) {
            let (plan, now) = (&self.state.plan, now());
            if self.session.core.has_quarantine() && !self.state.is_admitted() {
                self.state.lose(LostReason::Expired); // I24: every guard is made here
            }
            plan.handed_out(now);
            if plan.options().renewed {
                self.state.limit_to(now.plus(plan.options().longest_hold()));
            }
            self.state.hand_out();
        }
        self
    }

    /// Ends the hold in this process, before its release is sent. If it was lost before, the server may still have it,
    /// so the worker cleans up.
    pub(crate) fn leave(&mut self) -> Result<Calls, LostReason> {
        self.finished = true;
        let (core, uuid) = (&self.session.core, self.state.plan.uuid());
        let lost = self.state.release();
        core.schedule.remove(&self.job()); // I3: stop renewing before releasing
        let calls = core.acquisitions.end(uuid).unwrap_or(Calls::Answered);
        let Some(reason) = lost else { return Ok(calls) };
        if reason == LostReason::Shutdown {
            core.acquisitions.forget(uuid);
        } else {
            self.session.end(&self.state.plan, calls, Cleanup::Release);
        }
        Err(reason)
    }

    /// Stops renewing the hold without ending it on the server.
    pub(crate) fn detach(mut self) -> Owner {
        self.finished = true;
        self.state.release();
        let core = &self.session.core;
        core.schedule.remove(&self.job());
        core.acquisitions.forget(self.state.plan.uuid());
        self.state.plan.acquisition.owner.clone()
    }

    /// Another hold is about to take its place. Meanwhile it is not renewed, because once that has happened the reply
    /// would be "not held".
    pub(crate) fn suspend(&self) -> Result<(), LostReason> {
        self.state.suspend()?;
        self.session.core.schedule.remove(&self.job());
        Ok(())
    }

    /// No other hold took its place. A renewal finds out what happened meanwhile.
    pub(crate) fn resume(self) -> Self {
        self.state.resume();
        self.renew_at(now());
        self
    }

    /// The hold was lost while it was suspended.
    pub(crate) fn lost(self, reason: LostReason) -> Lost {
        self.state.resume();
        self.state.lose(reason);
        self.state.loss(self.state.known_loss().unwrap_or(reason))
    }

    /// Another hold has taken its place. The server remembers that, and refuses late calls of this one.
    pub(crate) fn replaced(mut self) {
        if self.leave().is_ok() {
            self.session.core.acquisitions.forget(self.state.plan.uuid());
        }
    }
}

/// A hold for a grant that stays with its acquisition. Dropping it stops the renewals, and ends nothing.
pub(super) struct Borrowed(pub(super) Hold);

impl Borrowed {
    pub(super) fn new(session: &SessionHandle, state: &Arc<HoldState>) -> Self {
        Self(Hold::new(session.clone(), state.clone()))
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        self.0.finished = true;
        if !self.0.session.core.opener.is_elsewhere() {
            self.0.session.core.schedule.remove(&self.0.job());
        }
    }
}

/// Ends the holds of a multi-lock or a quorum lock that is lost. They are released, unless a drain has given up on one of
/// them. Then the work may still be running, so all of them are left to expire (I20).
pub(crate) fn end_after_loss(holds: Vec<Hold>) {
    let is_drained = holds.iter().any(|hold| hold.session.core.acquisitions.is_drained());
    for hold in holds {
        if is_drained {
            hold.state.lose(LostReason::Shutdown);
        }
        drop(hold);
    }
}

/// Runs a step of an acquire that has these holds already. They are renewed only as long as this is polled.
pub(crate) async fn attending<F: Future>(holds: &[Hold], step: F) -> F::Output {
    let attend = async {
        loop {
            holds.iter().for_each(|hold| hold.state.attend());
            let pause = holds.iter().map(|hold| hold.lease() / 2).min();
            sleep_until(pause.map_or(Moment::NEVER, |pause| now().plus(pause))).await;
        }
    };
    tokio::select! {
        biased;
        output = step => output,
        never = attend => never,
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        if self.session.core.opener.is_elsewhere() {
            return std::mem::forget(self.state.clone());
        }
        let cleanup = match (self.guarded, self.state.is_suspended()) {
            (true, false) => Cleanup::ReleaseAndReport { doubtful: false },
            // Another hold may have taken its place, so "not held" would not mean that it was lost.
            (true, true) => Cleanup::Release,
            (false, _) => Cleanup::Cancel,
        };
        if let Ok(calls) = self.leave() {
            self.session.end(&self.state.plan, calls, cleanup);
        }
    }
}
