//! Adoption: takes over a lock that an owner already holds, usually from another process that has detached its guard.
//! One script replaces the owner's holds by a new hold, which this session renews and releases.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_lua::reply::AdoptReply;
use leasehold_lua::{Acquisition, Call, Keys, Terms};

use super::hold::Hold;
use super::in_flight::{InFlight, Reply};
use super::quarantine::{admit_successor, check_gate};
use crate::clock::now;
use crate::error::{AdoptError, BackendError, Lost, LostReason};
use crate::handle::SessionHandle;
use crate::plan::Plan;
use crate::state::{Cleanup, Unconfirmed};

/// Continues the hold of the plan's owner. It never acquires anything.
pub(crate) async fn adopt(
    session: &SessionHandle,
    plan: Arc<Plan>,
    call: impl FnOnce(&Keys, Acquisition<'_>, Terms) -> Call,
) -> Result<Hold, AdoptError> {
    let core = &session.core;
    let name = plan.name().clone();
    let closed = || AdoptError::Closed { name: name.clone() };
    let failed = |source| AdoptError::Backend { name: name.clone(), source };
    let lost = |reason| AdoptError::Lost(Lost { name: name.clone(), reason });
    core.opener.check().map_err(failed)?;
    Box::pin(check_gate(core)).await.map_err(|why| failed(why.into_error()))?;
    plan.acquisition.is_adoption.store(true, Ordering::Relaxed);
    let mut flight = InFlight::begin(session, plan.clone(), Cleanup::Release).ok_or_else(closed)?;
    let call = call(plan.spec.keys(), plan.acquisition.wire(), core.terms());
    let until = now().plus(core.settings.timeouts.response);
    plan.inherits_end(Some(until.plus(plan.options().longest_lease())));
    let answer = match flight.send(&call, until).await.map_err(|it| failed(it.error))? {
        Reply::Decided(_) => return Err(closed()),
        Reply::Answer(answer) => answer,
    };
    let reply = AdoptReply::decode(&answer.reply).map_err(BackendError::from).map_err(failed)?;
    match reply {
        AdoptReply::Adopted { token, left_ms, permits, .. } => {
            plan.inherits_end(Some(now().plus(Duration::from_millis(left_ms))));
            let deadline = core.deadline(answer.sent, left_ms, plan.options().lease);
            let hold = flight.into_hold(token, deadline).map_err(|_| closed())?;
            if let Some(permits) = permits {
                hold.state.set_weight(permits);
            }
            match (admit_successor(&hold).await, hold.state.known_loss()) {
                (Ok(()), _) => Ok(hold),
                (Err(_), Some(LostReason::Shutdown)) => Err(closed()),
                (Err(Unconfirmed::Failed(failure)), None) => Err(failed(failure.error)),
                (Err(_), reason) => Err(lost(reason.unwrap_or(LostReason::Unreachable))),
            }
        }
        AdoptReply::NotHeld { why } => {
            flight.nothing_left();
            Err(lost(LostReason::of(why)))
        }
        AdoptReply::Cancelled => Err(lost(LostReason::Shutdown)),
    }
}
