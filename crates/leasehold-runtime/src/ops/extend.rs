//! Extends a lease on demand, without waiting for the watchdog. This is a plain renewal, unless the session has a
//! quarantine: then a majority of the servers has to confirm it (I24).

use std::sync::Arc;
use std::time::Duration;

use super::quarantine::await_majority;
use super::renewed::Renewed;
use super::retry::{Caller, send};
use crate::clock::now;
use crate::error::{BackendError, ExtendError};
use crate::handle::SessionHandle;
use crate::options::{validate_lease, whole_ms};
use crate::state::{HoldState, Unconfirmed};

/// Makes a hold last at least `by` from now. Never shortens it.
pub(crate) async fn extend(
    session: &SessionHandle,
    state: &Arc<HoldState>,
    by: Duration,
) -> Result<(), ExtendError> {
    validate_lease(by, session.core.settings.ceiling())?;
    if let Some(reason) = state.must_stop() {
        return Err(state.loss(reason).into());
    }
    let core = &session.core;
    let lease = state.allowed(by);
    let until = state.deadline().min(now().plus(core.settings.timeouts.response));
    state.plan.may_end_at(until.plus(lease));
    if let Some(gate) = &core.gate {
        let confirmed = Box::pin(await_majority(gate, state, lease, false, until)).await;
        return match (state.lost(), confirmed) {
            (Some(reason), _) => Err(state.loss(reason).into()),
            (None, Ok(())) => Ok(()),
            (None, Err(why)) => {
                let is_refused = matches!(&why, Unconfirmed::Failed(it) if !it.is_transient());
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

fn not_extended(state: &HoldState, source: BackendError, unanswered: bool) -> ExtendError {
    let name = state.plan.name().clone();
    match unanswered {
        true => ExtendError::Unknown { name, source },
        false => ExtendError::Backend { name, source },
    }
}
