//! [`Hold`] owns a granted lock, from the grant to the release. Every guard wraps a hold.
//!
//! Creating a hold schedules its renewals with the watchdog. The acquire may then run further steps, such as waiting
//! for replicas, before it *hands out* the hold in a guard. A hold ends when it is released, dropped, detached, or
//! replaced in an upgrade or downgrade. Its deadline and any loss are in the [`HoldState`], which the worker shares.
//!
//! Renewals stop before the release is sent (I3). With a quarantine, a hold that is handed out without having passed
//! the quarantine's check, the *gate*, is lost from the start (I24).
//!
//! A holder that crashes sends no release. So once the caller has the guard, every renewal asks for the rest of
//! `hold_at_least` if that is longer than the lease, and the first one is sent at once. A fixed lease gets one such renewal.
//! After a hand-over, the first renewal is also sent at once if `hold_at_least` outlasts the grant lease. The acquire and the
//! guard's deadline still use the lease, because I9 and I24 depend on it.

use std::sync::Arc;
use std::time::Duration;

use crate::clock::{Moment, now, sleep_until};
use crate::error::{AcquireError, Lost, LostReason};
use crate::handle::SessionHandle;
use crate::owner::Owner;
use crate::plan::Calls;
use crate::state::{Cleanup, HoldState, Timer};

/// The only value that owns a hold. The session renews it while it exists.
///
/// Dropping it has the worker release the hold: that never waits for Redis, never panics, and needs no runtime.
pub(crate) struct Hold {
    pub(crate) session: SessionHandle,
    pub(crate) state: Arc<HoldState>,
    /// How long after the end of its wait the grant was found. The steps that follow have that much less time.
    pub(crate) overdue: Duration,
    /// The hold is or was in a guard, so somebody has relied on it.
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
        self.renew_at(self.state.first_renewal(self.session.core.settings.turn));
    }

    /// Schedules the renewal again after the gate has replaced the deadline, which may now be earlier.
    pub(super) fn reschedule(&self) {
        self.session.core.schedule.remove(&self.timer());
        self.schedule();
    }

    /// Brings the first renewal forward to when the replaced hold's renewal was due. Otherwise a hold that is upgraded
    /// and downgraded repeatedly would not be renewed until shortly before it expires.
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

    fn timer(&self) -> Timer {
        Timer::Renew(self.state.plan.uuid())
    }

    /// Fails if the hold is lost, or has less than a tenth of a turn left.
    pub(crate) fn check_validity(&self) -> Result<(), AcquireError> {
        let plan = &self.state.plan;
        let remaining = self.state.remaining();
        if remaining.is_zero()
            && let Some(reason) = self.state.known_loss()
        {
            return Err(AcquireError::lost(plan.name().clone(), reason));
        }
        if remaining < self.session.core.settings.turn(plan.options()) / 10 {
            return Err(AcquireError::ValidityTooShort { name: plan.name().clone(), remaining });
        }
        Ok(())
    }

    /// Whether the lease is fixed, and more than a tenth of it has passed, apart from the time `spent` on purpose.
    pub(crate) fn is_short(&self, spent: Duration) -> bool {
        !self.state.plan.options().renewed && self.state.remaining() + spent < self.lease() * 9 / 10
    }

    /// Marks the hold as owned by a guard. From now on a loss is reported, and `hold_at_least` and `hold_at_most`
    /// count. This can be well after the grant, if the acquire waited for other members of a multi-lock, for replicas,
    /// or to be polled. A permit that is passed on is handed out once for each request.
    pub(crate) fn hand_out(mut self) -> Self {
        if !std::mem::replace(&mut self.guarded, true) || !self.state.has_guard() {
            let plan = &self.state.plan;
            let now = now();
            if self.session.core.has_quarantine() && !self.state.is_admitted() {
                self.state.lose(LostReason::Expired); // I24: every guard is made here
            }
            plan.handed_out(now);
            if plan.options().renewed {
                self.state.limit_to(now.plus(plan.options().longest_hold()));
            }
            self.state.hand_out();
            // Only a renewal makes `hold_at_least` survive a crash. A lock that was handed over has just the grant lease.
            let first = self.session.core.settings.first_lease(plan.options());
            let (left, lease) = (self.state.deadline().since(now), self.lease());
            let is_short = (left <= first && first < lease) || left < lease * 9 / 10;
            if plan.minimum_hold_left() > if is_short { left } else { lease } {
                self.state.set_owes_renewal(!plan.options().renewed);
                self.session.core.schedule.bring_forward(&self.timer(), now);
            }
        }
        self
    }

    /// Ends the hold locally, before the caller sends its release. Fails if the hold was lost. The server may still
    /// have a lost hold, so the worker releases it.
    pub(crate) fn leave(&mut self) -> Result<Calls, LostReason> {
        self.finished = true;
        let core = &self.session.core;
        let uuid = self.state.plan.uuid();
        let lost = self.state.release();
        core.schedule.remove(&self.timer()); // I3: stop renewing before releasing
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
        core.schedule.remove(&self.timer());
        core.acquisitions.forget(self.state.plan.uuid());
        self.state.plan.acquisition.owner.clone()
    }

    /// Stops renewals during an upgrade or downgrade. Once the hold is replaced, a renewal would report a false loss.
    pub(crate) fn suspend(&self) -> Result<(), LostReason> {
        self.state.suspend()?;
        self.session.core.schedule.remove(&self.timer());
        Ok(())
    }

    /// Resumes a suspended hold that was not replaced. An immediate renewal detects any loss in the meantime.
    pub(crate) fn resume(self) -> Self {
        self.state.resume();
        self.renew_at(now());
        self
    }

    /// Records the loss of a suspended hold.
    pub(crate) fn lost(self, reason: LostReason) -> Lost {
        self.state.resume();
        self.state.lose(reason);
        self.state.loss(self.state.known_loss().unwrap_or(reason))
    }

    /// Forgets a hold that was replaced. No release is needed: a tombstone on the server rejects its late calls.
    pub(crate) fn replaced(mut self) {
        if self.leave().is_ok() {
            self.session.core.acquisitions.forget(self.state.plan.uuid());
        }
    }
}

/// A temporary hold for a grant that an `InFlight` still owns. Dropping it stops the renewals, but releases nothing.
pub(super) struct Borrowed(pub(super) Hold);

impl Borrowed {
    pub(super) fn new(session: &SessionHandle, state: &Arc<HoldState>) -> Self {
        Self(Hold::new(session.clone(), state.clone()))
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        self.0.finished = true;
        if !self.0.session.core.opener.is_forked_child() {
            self.0.session.core.schedule.remove(&self.0.timer());
        }
    }
}

/// Runs a step of an acquire that already has `holds`, and signals every half lease that the acquire is still polled.
/// Without that signal, the watchdog stops renewing holds that have no guard yet.
pub(crate) async fn attending<F: Future>(holds: &[Hold], step: F) -> F::Output {
    let attend = async {
        loop {
            for hold in holds {
                hold.state.attend();
            }
            let interval = holds.iter().map(|hold| hold.lease() / 2).min();
            sleep_until(interval.map_or(Moment::NEVER, |interval| now().plus(interval))).await;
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
        if self.session.core.opener.is_forked_child() {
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
