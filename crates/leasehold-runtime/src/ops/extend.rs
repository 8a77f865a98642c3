//! Extending a lease on the holder's request.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Reply;
use leasehold_lua::reply::RenewReply;

use super::confirm::confirm;
use super::send::{Caller, send};
use crate::clock::now;
use crate::error::{BackendError, ExtendError, LostReason};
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
    if let Some(reason) = state.lost() {
        return Err(state.loss(reason).into());
    }
    let (core, lease) = (&session.core, state.allowed(by));
    let until = state.deadline().min(now().plus(core.settings.timeouts.response));
    state.plan.may_end_at(until.plus(lease));
    if let Some(gate) = &core.gate {
        let confirmed = Box::pin(confirm(gate, state, lease, false, until)).await;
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
    let answer = send(core, Caller::User, &call.into(), until, || ()).await;
    let answer = answer.map_err(|failed| not_extended(state, failed.error, failed.unanswered))?;
    let renewal = read_renewal(&answer.reply);
    match renewal.map_err(|error| not_extended(state, error, answer.doubtful))? {
        Ok((token, left_ms)) => {
            let goes_on = state.renewed(token, core.deadline(answer.sent, left_ms, lease));
            // The hold may have been lost while the reply was on its way.
            match state.lost() {
                None if goes_on => Ok(()),
                reason => Err(state.loss(reason.unwrap_or(LostReason::Expired)).into()),
            }
        }
        Err(reason) => {
            state.lose(reason);
            Err(state.loss(reason).into())
        }
    }
}

/// Reads the reply to the renewal of one hold: its token and how many milliseconds are left, or why it does not exist.
pub(crate) fn read_renewal(reply: &Reply) -> Result<Result<(u64, u64), LostReason>, BackendError> {
    let (_, answers) = RenewReply::decode(reply)?;
    match answers.first() {
        Some(RenewReply::Renewed { left_ms, token }) => Ok(Ok((*token, *left_ms))),
        Some(RenewReply::NotHeld { why }) => Ok(Err(LostReason::of(*why))),
        Some(RenewReply::Refused { error }) => Err(BackendError::caught_by_script(error)),
        None => Err(BackendError::unexpected("its reply is empty")),
    }
}

fn not_extended(state: &HoldState, source: BackendError, unanswered: bool) -> ExtendError {
    let name = state.plan.name().clone();
    if unanswered {
        ExtendError::Unknown { name, source }
    } else {
        ExtendError::Backend { name, source }
    }
}
