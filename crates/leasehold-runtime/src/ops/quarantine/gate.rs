//! The *gate*: the check that a grant must pass before it becomes a guard, if the session has a quarantine (I24).
//!
//! The acquire asks the worker for a *confirmation*: a renewal that a majority of the servers acknowledges. The grant
//! passes if, in addition, the master cannot have lost data within the longest lease. Otherwise a waiting acquire
//! releases the grant, sleeps, and tries again.

use std::sync::Arc;
use std::time::Duration;

use super::pipeline::{left_at, read_marker};
use crate::backend::Failure;
use crate::clock::{Backoff, Moment, jittered, now, sleep_until};
use crate::error::{AcquireError, LostReason};
use crate::handle::Core;
use crate::name::Name;
use crate::ops::hold::Hold;
use crate::ops::wait::Wait;
use crate::options::validate_lease;
use crate::state::{Evidence, Gate, HoldState, Unconfirmed};
use crate::telemetry;

/// The delay before an acquire retries, if the master had too few replicas or too many.
const REPLICA_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Lets a grant pass the gate, if the session has one, and gives it the full lease.
pub(crate) async fn admit(hold: &Hold, wait: Wait) -> Result<(), AcquireError> {
    let core = &hold.session.core;
    let plan = &hold.state.plan;
    let Some(gate) = &core.gate else { return Ok(()) };
    validate_lease(plan.options().lease, core.settings.ceiling())?;
    let until = wait.until.max(now().plus(wait.to_confirm.saturating_sub(hold.overdue)));
    let passed = Box::pin(pass(hold, gate, plan.options().lease, until)).await;
    passed.map_err(|why| match hold.state.known_loss() {
        Some(LostReason::Shutdown) => AcquireError::Closed { name: plan.name().clone() },
        Some(_) | None => not_admitted(gate, plan.name().clone(), why),
    })
}

/// Like [`admit`], for an adopted or upgraded hold. A fixed lease keeps its remaining time instead of restarting.
pub(crate) async fn admit_successor(hold: &Hold) -> Result<(), Unconfirmed> {
    let Some(gate) = &hold.session.core.gate else { return Ok(()) };
    let options = hold.state.plan.options();
    let lease = if options.renewed { options.lease } else { hold.state.remaining() };
    Box::pin(pass(hold, gate, lease, Moment::NEVER)).await
}

/// Returns whether `new`, which replaces `old`, is admitted. A downgrade excludes nobody new, so it only inherits the
/// confirmed deadline.
pub(crate) async fn admit_exchanged(new: &Hold, old: &Hold) -> bool {
    if new.session.core.gate.is_some() && old.state.is_exclusive() {
        return new.state.move_deadline(0, old.state.deadline(), Evidence::Gate);
    }
    admit_successor(new).await.is_ok()
}

/// Checks in advance that a new guard could pass the gate, because an adoption or an upgrade can't be undone.
pub(crate) async fn check_gate(core: &Core) -> Result<(), Unconfirmed> {
    let Some(gate) = &core.gate else { return Ok(()) };
    core.check_open().await.map_err(Unconfirmed::Failed)?;
    let reply = read_marker(core, gate, true).await.map_err(Unconfirmed::Failed)?;
    let left = left_at(gate.quarantine, reply.marker, reply.marker.now_us);
    match reply.replicas.unwrap_or_default() {
        _ if !left.is_zero() => Err(Unconfirmed::Young(left)),
        count if count < gate.quarantine.replicas().into() => Err(Unconfirmed::TooFew(count)),
        _ => Ok(()),
    }
}

async fn pass(hold: &Hold, gate: &Gate, lease: Duration, until: Moment) -> Result<(), Unconfirmed> {
    let state = &hold.state;
    let response = hold.session.core.settings.timeouts.response;
    let until = until.min(now().plus(response));
    let passed = await_majority(gate, state, state.allowed(lease), true, until).await;
    telemetry::at_gate(&state.plan.spec, matches!(passed, Err(Unconfirmed::Young(_))));
    if passed.is_ok() {
        hold.reschedule();
    }
    passed
}

/// The known reason why no acquire of this session can succeed at present, if there is one.
pub(crate) fn known_refusal(core: &Core, name: &Name) -> Option<AcquireError> {
    let gate = core.gate.as_ref()?;
    Some(not_admitted(gate, name.clone(), gate.known_refusal()?))
}

fn not_admitted(gate: &Gate, name: Name, why: Unconfirmed) -> AcquireError {
    match why {
        Unconfirmed::Gone => AcquireError::ValidityTooShort { name, remaining: Duration::ZERO },
        Unconfirmed::Young(retry_after) => AcquireError::Quarantined { name, retry_after },
        Unconfirmed::TooFew(acknowledged) => {
            AcquireError::NotReplicated { name, wanted: gate.quarantine.replicas(), acknowledged }
        }
        Unconfirmed::Failed(failure) => AcquireError::Backend { name, source: failure.error },
    }
}

/// The delay before the next attempt; `None` unless `error` is a refusal by the gate that waiting can resolve.
pub(crate) fn pause_after(core: &Core, error: &AcquireError) -> Option<Duration> {
    core.gate.as_ref()?;
    if let AcquireError::Quarantined { retry_after, .. } = error {
        return Some(*retry_after);
    }
    let is_crowded = matches!(error, AcquireError::Backend { source, .. } if source.is_crowded());
    (is_crowded || matches!(error, AcquireError::NotReplicated { .. }))
        .then(|| jittered(REPLICA_RETRY_INTERVAL))
}

/// Releases a refused grant and sleeps, but not beyond `until` or a shutdown. Returns `error`, brought up to date.
pub(crate) async fn release_and_sleep(
    hold: Hold,
    mut error: AcquireError,
    delay: Duration,
    until: Moment,
) -> AcquireError {
    let core = hold.session.core.clone();
    let name = hold.state.plan.name().clone();
    drop(hold);
    let end = now().plus(delay);
    tokio::select! {
        biased;
        () = core.acquisitions.closed.cancelled() => return AcquireError::Closed { name },
        () = sleep_until(end.min(until)) => {}
    }
    if let AcquireError::Quarantined { retry_after, .. } = &mut error {
        // The quarantine may have begun again meanwhile.
        *retry_after = core.gate.iter().map(Gate::left).fold(end.left(), Duration::max);
    }
    error
}

/// Asks the worker to confirm a hold, and retries transient failures until `until`. `is_new` is set for a grant at the
/// gate, and unset for an extension.
pub(crate) async fn await_majority(
    gate: &Gate,
    state: &Arc<HoldState>,
    lease: Duration,
    is_new: bool,
    until: Moment,
) -> Result<(), Unconfirmed> {
    let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
    let mut last = Failure::timed_out();
    // A dead replica connection briefly counts as one replica too many. A new grant can be released, but an existing
    // guard has to retry until the master stops counting that connection.
    let is_retryable =
        |failure: &Failure| failure.is_transient() || !is_new && failure.error.is_crowded();
    let asking = async {
        loop {
            match gate.ask(state, lease, is_new, until).await {
                Err(Unconfirmed::Failed(failure)) if is_retryable(&failure) => last = failure,
                answer => return answer,
            }
            sleep_until(now().plus(backoff.next_delay())).await;
        }
    };
    let answer = tokio::select! {
        biased;
        answer = asking => Some(answer),
        () = state.ended.cancelled() => Some(Err(Unconfirmed::Gone)),
        () = sleep_until(until) => None,
    };
    match answer {
        // The grant expired during the retries, so report the failure that caused them.
        Some(Err(Unconfirmed::Gone))
            if is_new && !last.has_timed_out() && state.deadline().passed() =>
        {
            Err(Unconfirmed::Failed(last))
        }
        Some(answer) => answer,
        // The worker may be waiting for replicas that are known to be missing.
        None => {
            let known_refusal = gate.known_refusal().filter(|_| is_new && last.has_timed_out());
            Err(known_refusal.unwrap_or(Unconfirmed::Failed(last)))
        }
    }
}
