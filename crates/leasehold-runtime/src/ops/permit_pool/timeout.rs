//! Chooses the error of a request whose time is up: a quarantine, an outage, a pause, or a busy semaphore.
//!
//! A plain waiter learns of a holder or a pause when it leaves the queue in Redis. A pool's waiters are not in that queue.
//! So if the pool has heard nothing from Redis during a whole wait, it inspects the semaphore, once for all of them.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Reply;
use leasehold_lua::inspect::{Inspection, Listed};
use leasehold_lua::reply::Occupancy;
use tokio::time::timeout;

use super::pool::Pool;
use crate::clock::{Moment, now};
use crate::error::{AcquireError, BackendError, BackendErrorKind};
use crate::holder::{Holder, Sighting};
use crate::ops::quarantine::known_refusal;
use crate::ops::retry::{Caller, send_while};
use crate::ops::timeout_error::{health, unanswered};
use crate::ops::wait::{Wait, leave_timeout};
use crate::sync::Mutex;

/// On average, a session inspects at most one semaphore in this time. Other timeouts name no holder.
const INSPECTION_INTERVAL: Duration = Duration::from_millis(50);

/// After a quiet time, a session may send this many inspections at once.
const MAX_INSPECTION_BURST: u32 = 64;

/// An inspection that fails later than this is not resent.
const RETRY_TIME: Duration = Duration::from_millis(10);

/// A token bucket, stored as the time at which it is full again.
#[derive(Default)]
pub(super) struct InspectionBudget(Mutex<Option<Moment>>);

impl InspectionBudget {
    fn take(&self) -> bool {
        let mut full_at = self.0.lock();
        let missing = full_at.map(Moment::left).unwrap_or_default() + INSPECTION_INTERVAL;
        let has_token = missing <= INSPECTION_INTERVAL * MAX_INSPECTION_BURST;
        if has_token {
            *full_at = Some(now().plus(missing));
        }
        has_token
    }
}

impl Pool {
    pub(super) async fn explain_timeout(self: &Arc<Self>, wait: Wait) -> AcquireError {
        let mut error = self.known_cause(wait);
        let ended = now();
        if self.needs_inspection(&error, wait) && self.await_inspection().await {
            // Its reply, or the lack of one, shows whether this is an outage. The time for it must not look like a late timer.
            let took = now().since(ended).min(leave_timeout(&self.session.core));
            let (began, until) = (wait.began.plus(took), wait.until.plus(took));
            error = self.known_cause(Wait { began, until, ..wait });
        }
        if let AcquireError::TimedOut { holder, remaining, held_by_this_session, .. } = &mut error
            && let Some(seen) = &self.state.lock().sighting
            && (seen.at > wait.began || seen.holder.paused)
            && let Some(found) = seen.report(0)
        {
            *remaining = Some(found.remaining);
            *held_by_this_session = found.session == self.session.core.identity.trace;
            *holder = Some(Box::new(found));
        }
        error
    }

    /// The error as far as the session knows it without a call.
    fn known_cause(&self, wait: Wait) -> AcquireError {
        let core = &self.session.core;
        known_refusal(core, self.spec.name()).unwrap_or_else(|| {
            let cause = core.topology.opening.error();
            let cause = cause.or_else(|| health(core, &self.spec).last_failure());
            unanswered(core, &self.spec, wait, cause.unwrap_or_else(BackendError::timed_out))
        })
    }

    fn needs_inspection(&self, error: &AcquireError, wait: Wait) -> bool {
        let state = self.state.lock();
        if let AcquireError::Backend { source, .. } = error {
            // The silence may be that of a call which takes its time, such as a quarantine's wait for replicas.
            let half = wait.until.since(wait.began) / 2;
            // An idle connection may have broken long ago, which shows nothing about the server either.
            let master = health(&self.session.core, &self.spec);
            let is_broken = source.kind() == BackendErrorKind::Unreachable
                && !master.refuses()
                && master.silence() < half;
            return (source.is_timeout() || is_broken)
                && state.asked.is_none_or(|at| !at.plus(half).passed());
        }
        matches!(error, AcquireError::TimedOut { .. }) && state.heard <= Some(wait.began)
    }

    /// Waits for an inspection, and starts it if necessary. Returns `false` if the session can't afford one.
    async fn await_inspection(self: &Arc<Self>) -> bool {
        let core = &self.session.core;
        let inspected = self.inspected.notified();
        let is_behind = health(core, &self.spec).is_behind();
        let starts = {
            let mut state = self.state.lock();
            if is_behind || !(state.is_inspecting || core.permit_pools.inspections.take()) {
                return false;
            }
            state.asked.get_or_insert_with(now);
            !std::mem::replace(&mut state.is_inspecting, true)
        };
        if starts {
            self.spawn(self.clone().inspect());
        }
        drop(timeout(leave_timeout(core), inspected).await);
        true
    }

    async fn inspect(self: Arc<Self>) {
        let core = &self.session.core;
        let call = Arc::new(self.spec.verbs.inspect(self.spec.keys(), 1, None));
        let until = now().plus(core.settings.timeouts.response);
        // Requests wait for the outcome. That leaves time to replace a broken connection, but not for a backoff.
        let retry_until = now().plus(RETRY_TIME);
        let is_wanted = || !retry_until.passed();
        let answer = send_while(core, Caller::User, &call, until, is_wanted, || ()).await;
        let mut state = self.state.lock();
        state.is_inspecting = false;
        if let Ok(answer) = answer {
            (state.asked, state.heard) = (None, Some(now()));
            state.sighting = obstacle(&answer.reply).map(|holder| Sighting { holder, at: now() });
        }
        drop(state);
        self.inspected.notify_waiters();
    }
}

/// The pause of a semaphore, or else the hold whose lease ends first.
fn obstacle(reply: &Reply) -> Option<Holder> {
    let Inspection { now_us, used, limit, mut holds, pause_ms, .. } =
        Inspection::decode(reply).ok()?;
    if pause_ms > 0 {
        let deadline_ms = now_us / 1000 + pause_ms;
        let (id, note) = (Vec::new(), Vec::new());
        let pause = Listed { id, note, cooling: false, permits: 0, deadline_ms, since_ms: 0 };
        return Some(Holder { paused: true, exclusive: false, ..Holder::new(pause, now_us) });
    }
    let mut holder = Holder::new(holds.pop()?, now_us);
    holder.contention.occupancy = Some(Occupancy { limit, used });
    Some(holder)
}
