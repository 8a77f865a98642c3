//! Lengthening a lease at once. Callers don't know how: this file chooses between a plain renewal and the gate of a
//! quarantine.

use std::sync::Arc;
use std::time::Duration;

use super::hold::Hold;
use super::quarantine::{admit, await_majority};
use super::renewed::Renewed;
use super::replicate::replicated;
use super::send::{Caller, send};
use super::wait::{LEAVING, Wait};
use crate::clock::now;
use crate::error::{AcquireError, BackendError, ExtendError};
use crate::handle::{Core, SessionHandle};
use crate::options::{LockOptions, validate_lease, whole_ms};
use crate::state::{HoldState, Unconfirmed};

/// Makes a hold last at least `by` from now. Never shortens it.
pub(crate) async fn extend(
    session: &SessionHandle,
    state: &Arc<HoldState>,
    by: Duration,
) -> Result<(), ExtendError> {
    validate_lease(by, session.core.settings.ceiling())?;
    if let Some(reason) = state.lost() {
        return Err(state.loss(reason).into());
    }
    let (core, lease) = (&session.core, state.allowed(by));
    let until = state.deadline().min(now().plus(core.settings.timeouts.response));
    state.plan.may_end_at(until.plus(lease));
    if let Some(gate) = &core.gate {
        let confirmed = Box::pin(await_majority(gate, state, lease, false, until)).await;
        return match (state.lost(), confirmed) {
            (Some(reason), _) => Err(state.loss(reason).into()),
            (None, Ok(())) => Ok(()),
            (None, Err(why)) => {
                let is_refused = matches!(&why, Unconfirmed::Failed(it) if !it.transient);
                Err(not_extended(state, why.into_error(), !is_refused))
            }
        };
    }
    let call = state.plan.renew(whole_ms(lease).max(1));
    let answer = send(core, Caller::User, &call.into(), until).await;
    let answer = answer.map_err(|failed| not_extended(state, failed.error, failed.unanswered))?;
    // The hold may have been lost while the reply was on its way.
    match (Renewed::one(&answer.reply).apply(core, state, answer.sent, lease), state.lost()) {
        (_, Some(reason)) | (Renewed::Lost(reason), None) => Err(state.loss(reason).into()),
        (Renewed::Held { .. }, None) => Ok(()),
        (Renewed::Failed(failure), None) => {
            Err(not_extended(state, failure.error, answer.doubtful))
        }
    }
}

/// Checks that a grant is of use: it passes the gate, enough of its lease is left, and enough replicas have it.
pub(super) async fn check_usable(hold: &Hold, wait: Wait) -> Result<(), AcquireError> {
    lengthen_grant(hold, wait).await?;
    // This step is boxed, because few locks need it and every caller's future would contain it.
    if hold.state.plan.options().replicas.is_some() {
        Box::pin(replicated(hold)).await?;
    }
    // The grant may have waited for this future to be polled.
    hold.check_validity()
}

/// Whether [`check_usable`] may have to ask the server.
pub(super) fn takes_a_call(core: &Core, options: &LockOptions) -> bool {
    core.has_quarantine() || !options.renewed || options.replicas.is_some()
}

/// Gives a grant the lease that its guard needs. The steps are boxed, because few locks need them.
async fn lengthen_grant(hold: &Hold, wait: Wait) -> Result<(), AcquireError> {
    if hold.session.core.has_quarantine() {
        Box::pin(admit(hold, wait)).await
    } else if hold.is_short(Duration::ZERO) {
        // Nobody renews a fixed lease, so a grant with the short grant lease gets its full length here.
        Box::pin(lengthen(hold, wait.until.left().max(LEAVING.saturating_sub(hold.overdue)))).await
    } else {
        Ok(())
    }
}

/// Gives the lease of a new hold its full length, waiting up to `within` for the reply. A loss is no error here:
/// check the validity next.
async fn lengthen(hold: &Hold, within: Duration) -> Result<(), AcquireError> {
    let source = tokio::select! {
        biased;
        () = hold.state.ended.cancelled() => return Ok(()),
        extended = extend(&hold.session, &hold.state, hold.lease()) => match extended {
            Ok(()) | Err(ExtendError::Lost(_)) => return Ok(()),
            Err(ExtendError::Config(error)) => return Err(error.into()),
            Err(ExtendError::Unknown { source, .. } | ExtendError::Backend { source, .. }) => source,
        },
        () = tokio::time::sleep(within) => BackendError::timed_out(),
    };
    Err(AcquireError::Backend { name: hold.state.plan.name().clone(), source })
}

/// Gives a fixed lease its full length again, because it counts from when the caller gets the guard. Waits up to
/// `within` for the reply. Replicas that had to acknowledge the grant have to acknowledge this too, within their limit.
pub(crate) async fn restart_lease(hold: &Hold, within: Duration) -> Result<(), AcquireError> {
    // With a quarantine, only its own confirmations lengthen a lease.
    match hold.state.plan.options().replicas.filter(|_| !hold.session.core.has_quarantine()) {
        // This renews the lease, and then the wait for the replicas uses up a part of it.
        Some(replicas) if hold.is_short(replicas.within) => Box::pin(replicated(hold)).await,
        None if hold.is_short(Duration::ZERO) => Box::pin(lengthen(hold, within)).await,
        Some(_) | None => Ok(()),
    }
}

fn not_extended(state: &HoldState, source: BackendError, unanswered: bool) -> ExtendError {
    let name = state.plan.name().clone();
    match unanswered {
        true => ExtendError::Unknown { name, source },
        false => ExtendError::Backend { name, source },
    }
}
