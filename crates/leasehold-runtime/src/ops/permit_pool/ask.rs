//! The task that gets one permit from Redis for a pool.
//!
//! It runs on the session's thread, but calls Redis as a user does. So admission control bounds the asks in flight, and
//! they have a connection of their own, on which no renewal waits behind them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use super::pool::{Pool, weight_of};
use super::state::PooledPermit;
use crate::clock::{Backoff, now, sleep_until};
use crate::error::AcquireError;
use crate::ops::acquire::acquire;
use crate::ops::admission::enter;
use crate::ops::timeout_error::{classify_error, health};
use crate::ops::wait::{MIN_WAIT, Wait, leave_timeout};
use crate::plan::{Acquisition, LazyPlan, Plan};
use crate::telemetry::Acquiring;

/// An ask for one permit leaves the queue in Redis if no request has come for this long.
const UNWANTED_TIMEOUT: Duration = Duration::from_secs(1);

/// Counts as one of a pool's asks until it is dropped.
struct Ask {
    pool: Arc<Pool>,
    /// Whether the waiters can rely on further asks. If not, as after a refusal or a shutdown, they take the plain path.
    /// There each of them learns the error for itself.
    keeps_waiters: bool,
}

impl Pool {
    /// Starts an ask that has been counted already.
    pub(super) fn start_ask(self: &Arc<Self>) {
        self.spawn(Ask { pool: self.clone(), keeps_waiters: false }.run());
    }

    /// Tries once for a request that was polled too late for its offer, which doesn't mean that the semaphore is busy. Its wait
    /// may be over. Then this takes only as long as a plain waiter may take to leave the queue.
    pub(super) async fn try_late(&self, wait: Wait) -> Result<Option<PooledPermit>, AcquireError> {
        let Self { session, spec, turn, .. } = self;
        let left = wait.until.left();
        let once = Wait::once(leave_timeout(&session.core).max(left));
        // A confirmation shares that time.
        let once = Wait { to_confirm: once.to_confirm.min(left), ..once };
        match acquire(session, || self.plan(), once, None, &Acquiring::begin(spec)).await {
            Ok(hold) => {
                Ok(hold.map(|hold| PooledPermit { hold, turn_end: once.began.plus(*turn) }))
            }
            Err(error) if wait.until.passed() => {
                Err(classify_error(&session.core, spec, wait, error))
            }
            // The plain path has the rest of the wait, and finds the error again if it lasts.
            Err(_) => Ok(None),
        }
    }

    fn plan(&self) -> LazyPlan {
        let acquisition = Acquisition::new(None, &self.session.core.identity, &self.spec, None);
        LazyPlan::from(Arc::new(Plan { spec: self.spec.clone(), acquisition }))
    }
}

impl Ask {
    async fn run(mut self) {
        self.keeps_waiters = tokio::select! {
            biased;
            asked = self.get_permit() => asked.is_ok(),
            () = self.until_unwanted() => true,
        };
    }

    /// Adds a permit to the pool. It is no error if Redis doesn't answer, because the next ask tries again.
    async fn get_permit(&self) -> Result<(), AcquireError> {
        let pool = &self.pool;
        let Pool { session, spec, .. } = &**pool;
        let plan = || pool.plan();
        let acquiring = Acquiring::begin(spec);
        let entered = loop {
            let wait = Wait::queued(session.core.settings.timeouts.response);
            pool.state.lock().asked.get_or_insert(wait.began);
            let entered = tokio::select! {
                biased;
                entered = Box::pin(enter(session, plan(), wait, &acquiring)) => entered,
                never = self.watch_for_failure() => match never {},
            };
            if !matches!(entered, Err(AcquireError::Backend { .. })) || !wait.until.passed() {
                break entered?;
            }
            // The last ask of a failing pool goes on, so that requests stay on the plain path.
            let goes_on = pool.update(|state| {
                state.max_asks = 1;
                state.is_failing && state.asks == 1
            });
            if !goes_on {
                return Ok(());
            }
        };
        let turn_end = now().plus(pool.turn);
        let is_granted = entered.as_ref().is_some_and(|it| it.grant.is_some());
        pool.update(|state| {
            state.max_asks = if is_granted { state.max_asks.max(state.asks + 1) } else { 1 };
            (state.asked, state.is_failing) = (None, false);
        });
        let wait = Wait::queued(Duration::MAX);
        if let Some(hold) = Box::pin(acquire(session, plan, wait, entered, &acquiring)).await? {
            pool.update(|state| {
                (state.heard, state.sighting) = (Some(now()), None);
                state.add(PooledPermit { hold, turn_end });
            });
        }
        Ok(())
    }

    /// Sends the requests to the plain path if calls fail while this ask is retrying. Their own connection may still work, and
    /// they notice the end of an outage sooner. A timeout doesn't count, because it may be a backlog.
    async fn watch_for_failure(&self) -> Infallible {
        let Pool { session, spec, .. } = &*self.pool;
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
        loop {
            sleep_until(now().plus(backoff.next_delay())).await;
            if health(&session.core, spec).last_failure().is_some() {
                self.pool.update(|state| {
                    state.is_failing = true;
                    state.waiters.clear();
                });
            }
        }
    }

    /// Resolves when the pool has had no waiter for a while.
    async fn until_unwanted(&self) {
        let Pool { spec, state, turn, .. } = &*self.pool;
        // An ask for several permits keeps smaller requests from the free ones.
        let patience =
            if weight_of(spec) > 1 { (*turn).max(MIN_WAIT * 10) } else { UNWANTED_TIMEOUT };
        loop {
            let tickets = state.lock().tickets;
            sleep_until(now().plus(patience)).await;
            let state = state.lock();
            if state.tickets == tickets && state.waiters.is_empty() {
                return;
            }
        }
    }
}

impl Drop for Ask {
    fn drop(&mut self) {
        self.pool.update(|state| {
            state.asks -= 1;
            state.is_failing &= state.asks > 0;
            if !self.keeps_waiters {
                state.max_asks = 1;
                state.waiters.clear();
            }
        });
    }
}
