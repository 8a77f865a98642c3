//! The acquire loop that all locks share.
//!
//! An attempt sends the acquire call through admission control, waits in the lock's queue in Redis if necessary, and
//! checks that the grant is usable (`usable.rs`). The grant may have expired by then, or the session's quarantine may
//! refuse it (the *gate*, see `quarantine`). A waiting acquire then releases the grant and starts another attempt,
//! until its time is up.
//!
//! A waiter that times out leaves the queue, but keeps a grant that races with the timeout. Every attempt is owned by
//! an [`InFlight`] or a [`Hold`], so dropping the future cleans up (I9).
//!
//! A grant that races with a timeout passes the same checks as any other, such as the gate of a quarantine. This does not prolong the
//! acquire: the 250 ms that those checks may add to a wait count from when the waiter began to leave. The session falls back to
//! a plain release if no reply comes within 250 ms, if less than a third of the grant is left, or if the future is dropped (I9).

use std::time::Duration;

use leasehold_lua::reply::ReleaseReply;
use tokio::time::timeout;

use super::admission::{Attempt, enter};
use super::ask::Entered;
use super::hold::Hold;
use super::in_flight::{Granted, InFlight};
use super::own_release::OwnReleases;
use super::quarantine::{pause_after, release_and_sleep};
use super::timeout_error::health;
use super::uncollected::miss_turn;
use super::usable::check_usable;
use super::wait::{MIN_WAIT, Wait, leave_timeout};
use crate::clock::{now, sleep_until};
use crate::error::AcquireError;
use crate::handle::SessionHandle;
use crate::holder::{Contention, Holder};
use crate::plan::LazyPlan;
use crate::state::Outcome;
use crate::telemetry::Acquiring;

/// Acquires a lock; `None` if it is busy and `wait` does not queue. `plan` makes the plan of one attempt. The first
/// attempt may have been `entered` already. However it ends, nothing but a returned hold stays on the server.
pub(crate) async fn acquire(
    session: &SessionHandle,
    plan: impl Fn() -> LazyPlan,
    wait: Wait,
    mut entered: Option<Entered>,
    acquiring: &Acquiring,
) -> Result<Option<Hold>, AcquireError> {
    let mut earlier = None;
    let mut was_refused_by_gate = false;
    let mut own_releases = None;
    loop {
        if entered.is_none() {
            let is_cut_short =
                earlier.is_some() && wait.until.left() < session.core.settings.timeouts.response;
            let plan = plan();
            let own = own_releases
                .get_or_insert_with(|| OwnReleases::before(&session.core, [&*plan.spec], wait));
            let result = enter(session, plan, wait, acquiring).await;
            if matches!(result, Ok(None) | Err(AcquireError::Saturated { .. }))
                && own.await_once(wait).await
            {
                continue;
            }
            entered = match (result, earlier) {
                // This attempt had too little time to show an outage. Report why the previous attempt failed.
                (Err(AcquireError::Backend { .. }), Some(earlier))
                    if is_cut_short && wait.until.passed() =>
                {
                    return Err(earlier);
                }
                (result, _) => result?,
            };
        }
        let Some(Entered { flight, grant, checked, position, overdue }) = entered.take() else {
            return Ok(None);
        };
        let mut hold = match grant {
            Some(state) => flight.decide(Outcome::Granted(state))?,
            None => Box::pin(queued(flight, wait, position, overdue)).await?,
        };
        hold.overdue += overdue;
        let mut usable = match checked.map(|checked| *checked) {
            Some(Err(error)) => Err(error),
            // A fixed lease begins again if this future was polled late.
            Some(Ok(())) if !hold.is_short(Duration::ZERO) => hold.check_validity(),
            Some(Ok(())) | None => check_usable(&hold, wait).await,
        };
        // The call times out if this future is not polled. Retry, since the watchdog has kept the grant alive.
        if hold.state.plan.options().keep_turn.is_some()
            && matches!(&usable, Err(AcquireError::Backend { source, .. }) if source.is_timeout())
            && hold.state.is_held()
        {
            usable = Box::pin(check_usable(&hold, wait)).await;
        }
        let Err(mut error) = usable else { return Ok(Some(hold)) };
        let delay = pause_after(&session.core, &error);
        // Retry only if the gate refused the grant, or the error is transient, as for a grant that has expired.
        if !wait.queues || delay.is_none() && !error.is_transient() {
            return Err(error);
        }
        let spec = &hold.state.plan.spec;
        // The gate may refuse ten times a second, which counts as one missed turn.
        let is_repeat = was_refused_by_gate && delay.is_some();
        was_refused_by_gate = delay.is_some();
        if (wait.until.left() >= MIN_WAIT && !is_repeat) || spec.options.keep_turn.is_some() {
            miss_turn(&session.core, &hold.state.plan)?;
        }
        if let Some(delay) = delay {
            error = Box::pin(release_and_sleep(hold, error, delay, wait.until)).await;
        }
        if wait.until.left() < MIN_WAIT {
            return Err(error);
        }
        earlier = Some(error);
    }
}

/// Waits in the queue until the worker reports a grant, or the time is up. A grant that comes before the waiter has
/// left the queue still counts, unless the server is too far behind to report it in time.
async fn queued(
    mut flight: InFlight,
    wait: Wait,
    position: u64,
    overdue: Duration,
) -> Result<Hold, AcquireError> {
    let core = flight.session.core.clone();
    let plan = flight.plan.clone();
    let attempt = Attempt::in_queue(&core, &plan, wait);
    tokio::select! {
        biased;
        outcome = flight.decision() => {
            attempt.disarm();
            return flight.decide(outcome);
        }
        () = sleep_until(wait.until) => drop(attempt),
    }
    let ended = now();
    let time_to_leave = leave_timeout(&core).saturating_sub(overdue);
    let outcome = tokio::select! {
        biased;
        outcome = flight.decision() => outcome,
        permit = timeout(time_to_leave / 2, core.permits.for_leave(plan.spec.key())) => {
            if permit.is_err() || health(&core, &plan.spec).is_behind() {
                // The reply would come too late. Dropping `flight` leaves the cancellation to the worker.
                return Err(timed_out(&flight, wait, position, None));
            }
            match flight.withdraw(ended.plus(time_to_leave)).await {
                Ok(reply) => return Err(timed_out(&flight, wait, position, reply)),
                Err(Granted) => flight.decision().await,
            }
        }
    };
    let mut hold = flight.decide(outcome)?;
    hold.overdue = now().since(ended);
    Ok(hold)
}

fn timed_out(
    flight: &InFlight,
    wait: Wait,
    first_position: u64,
    left: Option<ReleaseReply>,
) -> AcquireError {
    let mut position = Some(first_position);
    let mut found = None;
    let mut remaining = None;
    if let Some(ReleaseReply::Left { position: at, left_ms, now_us, holder, occupancy, .. }) = left
    {
        position = Some(at);
        remaining = (left_ms > 0).then(|| Duration::from_millis(left_ms));
        let contention = Contention { first_position, occupancy, held_back: 0 };
        found = holder.map(|listed| Holder { contention, ..Holder::new(listed, now_us) });
    }
    let session = flight.session.core.identity.trace;
    AcquireError::TimedOut {
        name: flight.plan.name().clone(),
        waited: now().since(wait.began),
        option: wait.option,
        position,
        held_by_this_session: found.as_ref().is_some_and(|it| it.session == session),
        holder: found.map(Box::new),
        remaining,
    }
}
