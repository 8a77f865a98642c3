//! A lock that passes from task to task within a process, without a round trip (a cohort lock).
//!
//! The tasks wait in a local queue (`queue`), and the process has one entry in the queue in Redis (`process`). When the
//! process gets the lock, its tasks use that one hold in sequence. This period is the process's *turn*. A turn is
//! limited in time and in uses, so that other processes don't starve. All of this is built on an ordinary request and
//! its guard.
//!
//! Each task needs its own fencing token (I5). So Redis reserves a range of tokens for a turn, and the tasks count up
//! to the token of the hold.

mod process;
mod queue;

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use super::multi::MAX_OVERTIME;
use super::request::Request;
use crate::clock::{Moment, now, sleep_until};
use crate::error::{AcquireError, BackendError, Lost, ReleaseError};
use crate::guard::{Exclusive, Guard, while_held};
use crate::ops::{MIN_WAIT, Wait, check_runtime, known_refusal, restart_lease, unanswered};
use crate::state::HoldState;
use crate::token::FencingToken;

use process::{LocalLock, Offer, Turn, Use, WaitingTask};

/// A lock that passes from task to task within this process, without a command to the server. Its clones share the
/// lock.
pub struct Passing<M: Exclusive> {
    process: Arc<LocalLock<M>>,
}

impl<M: Exclusive> Passing<M> {
    /// The lock of this request.
    pub fn new(request: &Request<M>) -> Self {
        Self { process: LocalLock::new(request.clone()) }
    }

    /// Acquires the lock, waiting up to [`max_wait`](crate::LockOptions::max_wait).
    ///
    /// # Errors
    /// As [`acquire_within`](Self::acquire_within).
    pub async fn acquire(&self) -> Result<PassingGuard<M>, AcquireError> {
        self.wait(self.process.request.spec.options.max_wait, Some("max_wait")).await
    }

    /// Acquires the lock if it is free and nobody waits for it, neither here nor on the server; `None` if not. One
    /// round trip, or none if another task of this process has it.
    /// **Unlike in tokio, busy is `Ok(None)` and not an error**, so write `if let Some(guard) = ….await?`, never `if let Ok(…)`.
    ///
    /// # Errors
    /// As [`Request::try_acquire`].
    ///
    /// # Cancel safety
    /// If the lock was granted, dropping the future releases it again.
    pub async fn try_acquire(&self) -> Result<Option<PassingGuard<M>>, AcquireError> {
        self.process.request.check_process()?;
        if self.process.is_busy() {
            return Ok(None);
        }
        let Some(guard) = self.process.request.try_acquire().await? else { return Ok(None) };
        let using = self.process.use_alone(&guard.hold);
        Ok(Some(PassingGuard::new(Turn::begin(guard), using)))
    }

    /// Acquires the lock, waiting up to `wait`. A wait under a millisecond is one attempt.
    ///
    /// # Errors
    /// As [`Request::acquire_within`]. A [`TimedOut`](AcquireError::TimedOut) does not say who holds the lock. It is
    /// also the error if other tasks have left too little of the wait for a reply of the server.
    ///
    /// # Cancel safety
    /// Dropping the future is safe. If other tasks of this process wait, it keeps its place in the queue.
    pub async fn acquire_within(&self, wait: Duration) -> Result<PassingGuard<M>, AcquireError> {
        self.wait(Some(wait), None).await
    }

    /// `option` names the option that `limit` comes from, for the timeout error.
    async fn wait(
        &self,
        limit: Option<Duration>,
        option: Option<&'static str>,
    ) -> Result<PassingGuard<M>, AcquireError> {
        let wait = Wait { option, ..Wait::queued(limit.unwrap_or(Duration::MAX)) };
        let name = self.process.request.spec.name();
        let acquired = match limit {
            Some(limit) if limit < MIN_WAIT => self.try_acquire().await?,
            Some(_) | None => self.acquire_in(wait).await?,
        };
        acquired.ok_or_else(|| {
            // The worker retries when a quarantine refuses its grant, so that error has to be looked up here.
            if let Some(error) = known_refusal(self.process.core(), name) {
                return error;
            }
            let mut error = AcquireError::busy(name.clone(), now().since(wait.began));
            if let AcquireError::TimedOut { option: shown, .. } = &mut error {
                *shown = option;
            }
            error
        })
    }

    /// `None` if the lock was busy for the whole wait.
    async fn acquire_in(&self, wait: Wait) -> Result<Option<PassingGuard<M>>, AcquireError> {
        let process = &self.process;
        let name = || self.process.request.spec.name().clone();
        let failed = |source| AcquireError::Backend { name: name(), source };
        process.request.check_process()?;
        check_runtime().map_err(failed)?;
        let mut waiting = WaitingTask::begin(process);
        loop {
            let (offer, using) = tokio::select! {
                biased;
                taken = poll_fn(|context| waiting.poll_offer(context)) => taken,
                () = process.core().acquisitions.closed.cancelled() => {
                    return Err(AcquireError::Closed { name: name() });
                }
                () = sleep_until(wait.until) => break,
            };
            if let Some(turn) = self.accept(offer, wait.until).await? {
                return Ok(Some(PassingGuard::new(turn, using)));
            }
        }
        if !waiting.is_unanswered() {
            return Ok(None);
        }
        Err(unanswered(process.core(), &process.request.spec, wait, BackendError::timed_out()))
    }

    /// Starts or continues a turn with this offer. `None` if the offered lock was lost, or after a transient error.
    async fn accept(
        &self,
        offer: Offer<M>,
        until: Moment,
    ) -> Result<Option<Turn<M>>, AcquireError> {
        let hold = match offer {
            Offer::Passed(turn) => return Ok(turn.guard.is_held().then_some(turn)),
            Offer::Failed(error) => return Err(error),
            Offer::Granted(hold) => hold,
        };
        self.process.advance_on_loss(&hold);
        let restarted = restart_lease(&hold, until.left().max(MAX_OVERTIME)).await;
        match restarted.and_then(|()| hold.check_validity()) {
            Ok(()) => Ok(Some(Turn::begin(Guard::granted(hold)?))),
            Err(error) if error.is_transient() => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// A lock that a task of this process holds. Releasing or dropping it passes it to the next one.
///
/// It has no owner, because one hold on the server stands for all tasks. So it can't be detached or acquired again.
#[must_use = "dropping the guard releases the lock"]
pub struct PassingGuard<M: Exclusive> {
    state: Arc<HoldState>,
    token: FencingToken,
    /// `None` after the release.
    turn: Option<Turn<M>>,
    using: Use<M>,
}

impl<M: Exclusive> PassingGuard<M> {
    fn new(turn: Turn<M>, using: Use<M>) -> Self {
        let state = turn.guard.hold.state.clone();
        let token = FencingToken::new(state.token.get() - turn.passes);
        Self { state, token, turn: Some(turn), using }
    }

    /// Whether the lock is still held, as far as the session knows: see [`Guard::is_held`]. No round trip.
    pub fn is_held(&self) -> bool {
        self.state.may_work()
    }

    /// How long the lock stays held even if no renewal succeeds any more. No round trip.
    pub fn remaining(&self) -> Duration {
        self.state.remaining()
    }

    /// A number larger than the token of every earlier holder. See [`FencingToken`].
    pub fn fencing_token(&self) -> FencingToken {
        self.token
    }

    /// Runs `work` as long as the lock is held. If the lock is lost, the work is dropped at its next await point.
    ///
    /// # Errors
    /// [`Lost`] if the lock was lost before the work ended, even during its last step.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work. The guard keeps the lock.
    pub async fn while_held<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        while_held(&self.state, work).await
    }

    /// Passes the lock to the next task of this process. If none waits or the turn is over, releases it: one round
    /// trip.
    ///
    /// If the lock is passed on, Redis is not asked. So `Ok` does not prove that the lock was held until now.
    ///
    /// # Errors
    /// As [`Guard::release`].
    ///
    /// # Cancel safety
    /// Dropping the future still releases the lock.
    pub async fn release(mut self) -> Result<(), ReleaseError> {
        let Some(turn) = self.turn.take() else { return Ok(()) };
        match self.using.pass(turn) {
            Some(guard) => guard.release().await,
            None => Ok(()),
        }
    }
}

impl<M: Exclusive> Drop for PassingGuard<M> {
    fn drop(&mut self) {
        if let Some(turn) = self.turn.take() {
            drop(self.using.pass(turn));
        }
    }
}

impl<M: Exclusive> Clone for Passing<M> {
    fn clone(&self) -> Self {
        Self { process: self.process.clone() }
    }
}

impl<M: Exclusive> fmt::Debug for Passing<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Passing").field(&self.process.request).finish()
    }
}

impl<M: Exclusive> fmt::Debug for PassingGuard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PassingGuard")
            .field("name", self.state.plan.name())
            .field("token", &self.token)
            .field("held", &self.is_held())
            .finish_non_exhaustive()
    }
}
