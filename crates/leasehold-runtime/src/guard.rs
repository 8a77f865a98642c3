//! The guard that an acquire returns: the public, typed wrapper around a [`Hold`], which owns the granted lock.

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::error::{AcquireError, ExtendError, Lost, LostReason, ReleaseError};
use crate::holder::Trace;
use crate::name::Name;
use crate::ops::{self, Hold};
use crate::owner::Owner;
use crate::state::HoldState;
use crate::token::FencingToken;

/// The access that a guard gives. Each primitive defines its own modes.
pub trait Mode: 'static {}

/// A mode in which nobody else holds the lock. Its guards have a fencing token.
pub trait Exclusive: Mode {}

/// A mode in which a guard holds a number of permits.
pub trait Weighted: Mode {}

/// The mode of a guard that can be any: see [`Guard::into_any`].
#[derive(Debug)]
pub enum Any {}

impl Mode for Any {}

/// A held lock. The session renews it until the guard is released or dropped.
///
/// It is `Send`, `Sync` and `'static`: move it into a task, a struct or another thread.
///
/// # On loss
/// A lock can be lost while you still have its guard: Redis was unreachable or the process was paused until the lease
/// ended (two thirds of a lease can be enough), an operator released the lock by force, you have shut the session down, or
/// your [`hold_at_most`](crate::LockOptions::hold_at_most) is over. Then [`is_held`](Self::is_held) returns `false`,
/// [`lost`](Self::lost) resolves, and [`release`](Self::release) returns an error.
///
/// The guard's deadline is a little earlier than the server's. So a guard stops reporting that it is held before
/// its lease ends, if both clocks run at nearly the same [rate](crate::SessionBuilder::clock_drift). The time in which the
/// machine is suspended counts too; afterwards, [`lost`](Self::lost) resolves within a second.
///
/// A guard keeps its lock through a restart or a failover of Redis, unless its session is cut off from the new master for
/// seconds. In that case, after an eviction, or if Redis's clock jumps forward, another guard can get the lock before this
/// one notices. See [`FencingToken`] and [`quarantine`](crate::SessionBuilder::quarantine).
///
/// # Told to stop
/// The session tells a guard to stop after 10 minutes, unless you set `hold_at_most` or `hold_forever`. It also does when
/// [`Session::run`](crate::Session::run) ends, and at the deadline of a [drain](crate::Session::drain). Then `is_held`,
/// `lost` and `while_held` act as after a loss. But the session renews the lock until the guard is gone, so work that can't
/// be cancelled never runs beside the next holder.
///
/// # Dropping
/// Dropping a guard releases the lock in the background. That never panics, and never waits for Redis. A process that exits
/// does not wait either, so end with [`Session::shutdown`](crate::Session::shutdown). If the guard is all that is left of its
/// session, dropping it waits up to 10 ms for events that are not yet reported.
///
/// A forked process can only drop a guard that it has inherited. That releases nothing.
#[must_use = "dropping the guard releases the lock"]
pub struct Guard<M: Mode = Any> {
    pub(crate) hold: Hold,
    mode: PhantomData<fn() -> M>,
}

impl<M: Mode> Guard<M> {
    /// Wraps a new grant. Fails if the session is draining, and has just revoked the grant.
    pub(crate) fn granted(hold: Hold) -> Result<Self, AcquireError> {
        let guard = Self::new(hold);
        guard.hold.state.check_not_revoked()?;
        Ok(guard)
    }

    pub(crate) fn new(hold: Hold) -> Self {
        Self { hold: hold.hand_out(), mode: PhantomData }
    }

    /// The name of the lock.
    pub fn name(&self) -> &Name {
        self.hold.state.plan.name()
    }

    /// The owner of this hold. Pass it to a function that acquires the same lock again.
    pub fn owner(&self) -> &Owner {
        &self.hold.state.plan.acquisition.owner
    }

    /// Identifies this acquisition in logs. [`Holder::trace`](crate::Holder::trace) shows the same value to others.
    pub fn trace(&self) -> Trace {
        self.hold.state.plan.acquisition.trace
    }

    /// Whether the lock is still held, as far as the session knows. It is `false` from shortly before the lease ends, and
    /// once the guard is [told to stop](Self#told-to-stop). No round trip.
    pub fn is_held(&self) -> bool {
        self.hold.state.may_work()
    }

    /// How long the lock stays held even if no renewal succeeds any more. No round trip.
    pub fn remaining(&self) -> Duration {
        self.hold.state.remaining()
    }

    /// Resolves when the lock is lost or the guard is [told to stop](Self#told-to-stop), with the reason; never if it is
    /// released first. The future can outlive the guard, and follows an upgrade or a downgrade.
    pub fn lost(&self) -> LostFuture {
        LostFuture::new(&self.hold.state)
    }

    /// Runs `work` as long as the lock is held. If the lock is lost, the work is dropped at its next await point.
    ///
    /// # Errors
    /// [`Lost`] if the lock was lost before the work ended. If that happened during its last step, the work has run to
    /// its end, and its output is dropped. If the work itself returns a `Result`, write
    /// `guard.while_held(work).await??`.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work. The guard keeps the lock.
    pub async fn while_held<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        while_held(&self.hold.state, work).await
    }

    /// Makes the lock last at least `by` from now, even without a renewal. Never shortens it. One round trip.
    ///
    /// You need this only before a time in which the session cannot renew.
    /// [`hold_at_most`](crate::LockOptions::hold_at_most) still applies.
    ///
    /// # Errors
    /// * [`Lost`](ExtendError::Lost): the lock had been lost before.
    /// * [`Unknown`](ExtendError::Unknown): no reply; it may have been extended.
    /// * [`Config`](ExtendError::Config): `by` is shorter than 1 ms, or longer than 24 h.
    /// * [`Backend`](ExtendError::Backend): it was not extended.
    ///
    /// # Cancel safety
    /// The guard stays as it was; the extension may happen.
    pub async fn extend(&self, by: Duration) -> Result<(), ExtendError> {
        ops::extend(&self.hold.session, &self.hold.state, by).await
    }

    /// Releases the lock, and reports whether it was held until now. One round trip.
    ///
    /// If Redis does not reply within two response timeouts, the session goes on in the background until the lease has
    /// ended.
    ///
    /// # Errors
    /// * [`Lost`](ReleaseError::Lost): the lock had been lost before. Treat this as an alarm.
    /// * [`Unknown`](ReleaseError::Unknown): no reply, or "not held" after an earlier attempt that got no reply.
    /// * [`Backend`](ReleaseError::Backend): it is not released yet.
    ///
    /// # Cancel safety
    /// Dropping the future still releases the lock, but you don't learn of a loss from it.
    pub async fn release(self) -> Result<(), ReleaseError> {
        ops::release(self.hold).await
    }

    /// Gives up the guard without releasing the lock, which stays held until its lease ends. No round trip.
    ///
    /// Any process that has the owner can continue the hold with `mutex.adopt(&owner)`. If
    /// that may take longer than [`remaining`](Self::remaining), [extend](Self::extend) the lock first.
    ///
    /// A longer [`hold_at_least`](crate::LockOptions::hold_at_least) applies only if the hold was renewed before. Any
    /// call of `extend` makes sure of that.
    #[must_use = "the lock stays held until its lease ends, unless somebody adopts it with this owner"]
    pub fn detach(self) -> Owner {
        self.hold.detach()
    }

    /// The same guard without its mode, to store guards of different primitives together.
    pub fn into_any(self) -> Guard<Any> {
        Guard { hold: self.hold, mode: PhantomData }
    }
}

impl<M: Exclusive> Guard<M> {
    /// A number larger than the token of every earlier grant of this lock. Store it with your data, and let the
    /// database reject smaller ones: see [`FencingToken`].
    pub fn fencing_token(&self) -> FencingToken {
        self.hold.state.token
    }
}

impl<M: Weighted> Guard<M> {
    /// How many permits the guard holds. No round trip.
    pub fn weight(&self) -> u32 {
        self.hold.state.weight()
    }
}

impl<M: Mode> fmt::Debug for Guard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("name", self.name())
            .field("trace", &self.trace())
            .field("held", &self.is_held())
            .finish_non_exhaustive()
    }
}

/// See [`Guard::while_held`].
pub(crate) async fn while_held<F: Future>(
    state: &Arc<HoldState>,
    work: F,
) -> Result<F::Output, Lost> {
    tokio::select! {
        biased;
        reason = LostFuture::new(state) => Err(state.loss(reason)),
        // The last step of the work may have taken any time.
        output = work => state.lost().map_or(Ok(output), |reason| Err(state.loss(reason))),
    }
}

/// Resolves when a lock is lost. See [`Guard::lost`].
#[must_use = "futures do nothing unless polled"]
pub struct LostFuture {
    state: Arc<HoldState>,
    ended: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl LostFuture {
    pub(crate) fn new(state: &Arc<HoldState>) -> Self {
        let ended = Box::pin(state.ended.clone().cancelled_owned());
        Self { state: state.clone(), ended }
    }
}

impl Future for LostFuture {
    type Output = LostReason;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<LostReason> {
        // The deadline counts even if the worker is late.
        if let Some(reason) = self.state.must_stop() {
            return Poll::Ready(reason);
        }
        self.ended
            .as_mut()
            .poll(context)
            .map(|()| self.state.must_stop().unwrap_or(LostReason::Expired))
    }
}

impl fmt::Debug for LostFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LostFuture").field("name", self.state.plan.name()).finish_non_exhaustive()
    }
}
