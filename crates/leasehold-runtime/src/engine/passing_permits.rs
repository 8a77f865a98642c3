//! The acquires and the guard of a semaphore whose permits pass from request to request. `ops/permit_pool` has the rules.
//!
//! A request is counted here, once, whether its permit comes from a pool or by the plain path.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::fail_open::{accepting_evictions, or_bypass};
use super::request::Request;
use crate::clock::Moment;
use crate::error::{AcquireError, Lost, ReleaseError};
use crate::guard::{Guard, Mode};
use crate::holder::Trace;
use crate::ops::{Pool, PooledPermit, Wait, pool_of};
use crate::telemetry::Acquiring;

/// A request for permits that may pass between equal requests for a `turn`. See `Semaphore::passing`.
#[derive(Debug)]
pub struct PassingRequest<M: Mode> {
    /// The permits.
    pub request: Request<M>,
    /// Zero if they are not passed.
    pub turn: Duration,
}

#[expect(clippy::missing_errors_doc, reason = "the public methods that call these list them")]
impl<M: Mode> PassingRequest<M> {
    /// Waits up to `wait`, or else up to `max_wait`.
    pub async fn acquire(&self, wait: Option<Duration>) -> Result<PassingPermit, AcquireError> {
        let Request { session, spec, .. } = &self.request;
        let limit = wait.or(spec.options.max_wait).unwrap_or(Duration::MAX);
        let option = wait.is_none().then_some("max_wait");
        let wait = Wait { option, ..Wait::up_to(limit, &session.handle.core) };
        let turn = if wait.queues { self.turn } else { Duration::ZERO };
        self.run(wait, turn).await?.ok_or_else(|| AcquireError::busy(spec.name().clone(), limit))
    }

    /// Takes an idle permit, or else tries by the plain path.
    pub async fn try_acquire(&self) -> Result<Option<PassingPermit>, AcquireError> {
        self.run(Wait::trying(&self.request.session.handle.core), self.turn).await
    }

    /// See `PermitLayer::fail_open_after`.
    pub async fn acquire_or_bypass_after(
        &self,
        silence: Duration,
    ) -> Result<Option<PassingPermit>, AcquireError> {
        let exempt = accepting_evictions(&self.request).map(|request| Self { request, ..*self });
        or_bypass(&self.request, silence, exempt.as_ref().unwrap_or(self).acquire(None)).await
    }

    async fn run(&self, wait: Wait, turn: Duration) -> Result<Option<PassingPermit>, AcquireError> {
        let request = &self.request;
        let spec = &request.spec;
        request.check_process()?;
        let acquiring = Acquiring::begin(spec);
        let turn = if request.is_plain(None) { turn } else { Duration::ZERO };
        if let Some(pool) = pool_of(&request.session.handle, spec, turn) {
            // A task that acquires in a loop would otherwise keep its thread for a whole turn.
            tokio::task::coop::consume_budget().await;
            let permit = match pool.take_idle() {
                None if wait.queues => acquiring.run(Box::pin(pool.wait(spec, wait))).await,
                idle => Ok(idle),
            };
            match permit {
                Ok(Some(PooledPermit { hold, turn_end })) => {
                    acquiring.ended(Ok(Some((&hold.state.plan, hold.state.token))));
                    let guard = Some(Guard::granted(hold)?);
                    return Ok(Some(PassingPermit { guard, turn: Some((pool, turn_end)) }));
                }
                Ok(None) => {}
                Err(error) => {
                    acquiring.ended(Err(&error));
                    return Err(error);
                }
            }
        }
        let Some(hold) = request.finish(acquiring, None, wait, None).await? else {
            return Ok(None);
        };
        Ok(Some(PassingPermit { guard: Some(Guard::granted(hold)?), turn: None }))
    }
}

/// One or more permits of a semaphore with `passing`. Dropping it passes them to the next request of this process, or
/// releases them in the background.
///
/// It can be lost like any other [`Guard`].
#[must_use = "dropping the permit gives it up"]
pub struct PassingPermit {
    /// `None` only while the permit is being given up.
    guard: Option<Guard>,
    /// The pool, and the end of the turn. `None` for a permit that came by the plain path.
    turn: Option<(Arc<Pool>, Moment)>,
}

impl PassingPermit {
    /// Whether the permit is still held, as far as the session knows. No round trip.
    pub fn is_held(&self) -> bool {
        self.guard.as_ref().is_some_and(Guard::is_held)
    }

    /// Identifies the permit in logs, as [`Guard::trace`] does. Users to whom it is passed on see the same value.
    pub fn trace(&self) -> Trace {
        self.guard().trace()
    }

    fn guard(&self) -> &Guard {
        self.guard.as_ref().expect("only a permit that is being given up has no guard")
    }

    /// Runs `work` as long as the permit is held. See [`Guard::while_held`].
    ///
    /// # Errors
    /// [`Lost`] if the permit was lost before the work ended.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work. The permit stays held.
    pub async fn while_held<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        self.guard().while_held(work).await
    }

    /// Gives the permit up, and reports whether it was held until now.
    ///
    /// During its turn, this takes no round trip. So the permit may stay with this process a little longer, and a loss that
    /// only Redis knows of is reported later, as an [event](crate::Event::Lost). After its turn, this is [`Guard::release`].
    ///
    /// # Errors
    /// As [`Guard::release`].
    ///
    /// # Cancel safety
    /// Dropping the future still gives the permit up.
    pub async fn release(mut self) -> Result<(), ReleaseError> {
        match self.pass_on() {
            Some(guard) => guard.release().await,
            None => Ok(()),
        }
    }

    /// Passes the permit on if it can. Otherwise returns its guard, for the caller to release.
    #[doc(hidden)]
    pub fn into_unpassed(mut self) -> Option<Guard> {
        self.pass_on()
    }

    fn pass_on(&mut self) -> Option<Guard> {
        let guard = self.guard.take()?;
        let Some((pool, turn_end)) = self.turn.take() else { return Some(guard) };
        if guard.hold.session.core.opener.is_forked_child()
            || !pool.may_pass_on(&guard.hold, turn_end)
        {
            return Some(guard);
        }
        pool.pass_on(PooledPermit { hold: guard.hold, turn_end });
        None
    }
}

impl Drop for PassingPermit {
    fn drop(&mut self) {
        drop(self.pass_on());
    }
}

impl fmt::Debug for PassingPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PassingPermit").field(&self.guard).finish()
    }
}
