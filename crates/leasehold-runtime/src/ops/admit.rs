//! The gate of a quarantine, which every new guard has to pass (I24).

use std::time::Duration;

use super::confirm::confirm;
use super::hold::Hold;
use super::wait::Wait;
use crate::clock::{Moment, jittered, now, sleep_until};
use crate::error::{AcquireError, LostReason};
use crate::handle::Core;
use crate::name::Name;
use crate::options::validate_lease;
use crate::state::{Gate, Unconfirmed};
use crate::telemetry;

/// The pause before another acquire, if no majority has confirmed the last one.
const WITHOUT_MAJORITY: Duration = Duration::from_millis(100);

/// Lets a grant pass the gate, if the session has one, and gives it the full lease.
pub(crate) async fn admit(hold: &Hold, wait: Wait) -> Result<(), AcquireError> {
    let (core, plan) = (&hold.session.core, &hold.state.plan);
    let Some(gate) = &core.gate else { return Ok(()) };
    validate_lease(plan.options().lease, core.settings.ceiling())?;
    let until = wait.until.max(now().plus(wait.to_confirm));
    let passed = Box::pin(pass(hold, gate, plan.options().lease, until)).await;
    passed.map_err(|why| match hold.state.known_loss() {
        Some(LostReason::Shutdown) => AcquireError::Closed { name: plan.name().clone() },
        Some(_) | None => not_admitted(gate, plan.name().clone(), why),
    })
}

/// The same for a hold that continues another one, so that a fixed lease does not begin again.
pub(super) async fn admit_successor(hold: &Hold) -> Result<(), Unconfirmed> {
    let (Some(gate), options) = (&hold.session.core.gate, hold.state.plan.options()) else {
        return Ok(());
    };
    let lease = if options.renewed { options.lease } else { hold.state.remaining() };
    Box::pin(pass(hold, gate, lease, Moment::NEVER)).await
}

async fn pass(hold: &Hold, gate: &Gate, lease: Duration, until: Moment) -> Result<(), Unconfirmed> {
    let (state, response) = (&hold.state, hold.session.core.settings.timeouts.response);
    let passed =
        confirm(gate, state, state.allowed(lease), true, until.min(now().plus(response))).await;
    telemetry::at_gate(&state.plan.spec, matches!(passed, Err(Unconfirmed::Young(_))));
    passed.inspect(|()| hold.reschedule())
}

pub(crate) fn not_admitted(gate: &Gate, name: Name, why: Unconfirmed) -> AcquireError {
    match why {
        Unconfirmed::Gone => AcquireError::ValidityTooShort { name, remaining: Duration::ZERO },
        Unconfirmed::Young(retry_after) => AcquireError::Quarantined { name, retry_after },
        Unconfirmed::TooFew(acknowledged) => {
            AcquireError::NotReplicated { name, wanted: gate.quarantine.replicas(), acknowledged }
        }
        Unconfirmed::Failed(failure) => AcquireError::Backend { name, source: failure.error },
    }
}

/// How long to pause before another acquire, if the gate has refused the last one.
pub(crate) fn pause_after(core: &Core, error: &AcquireError) -> Option<Duration> {
    core.gate.as_ref()?;
    if let AcquireError::Quarantined { retry_after, .. } = error {
        return Some(*retry_after);
    }
    matches!(error, AcquireError::NotReplicated { .. }).then(|| jittered(WITHOUT_MAJORITY))
}

/// Pauses, but not beyond `until` or a shutdown. Returns the error as it is then.
pub(super) async fn sit_out(
    core: &Core,
    name: &Name,
    mut error: AcquireError,
    pause: Duration,
    until: Moment,
) -> AcquireError {
    let end = now().plus(pause);
    tokio::select! {
        biased;
        () = core.acquisitions.closed.cancelled() => return AcquireError::Closed { name: name.clone() },
        () = sleep_until(end.min(until)) => {}
    }
    if let AcquireError::Quarantined { retry_after, .. } = &mut error {
        *retry_after = end.left();
    }
    error
}
