//! Upgrades or downgrades a read-write lock, which is called an *exchange*. One script replaces the old hold by the new
//! hold, so the lock is held throughout.
//!
//! A call is *doubtful* if an earlier send of it may have run, or may still run. If it stays unknown which hold exists,
//! the lock is reported as lost, and both holds are released.

use std::sync::Arc;

use leasehold_lua::reply::{ExchangeReply, ReleaseReply};
use leasehold_lua::{Acquisition, Call, Keys, Terms};

use super::extend::extend;
use super::hold::Hold;
use super::in_flight::{InFlight, Reply};
use super::quarantine::{admit_exchanged, check_gate};
use crate::error::{BackendError, Lost, LostReason};
use crate::plan::Plan;
use crate::state::Cleanup;

/// The reason why a hold was not exchanged. The hold stays, or is lost.
pub(crate) enum NotExchanged {
    /// Another holder prevents it.
    Refused(Hold),
    Backend(Hold, BackendError),
    Lost(Lost),
}

/// Replaces `old` by a hold for `plan`, with the same owner, in one call.
///
/// Until the call is answered, either hold may exist. So the call is retried until the old hold's deadline, and the old
/// hold is not renewed meanwhile. An overdue renewal is sent first, because a caller that retries refused exchanges in
/// a loop would starve the watchdog. Dropping the future releases both holds.
pub(crate) async fn exchange(
    old: Hold,
    plan: Arc<Plan>,
    call: impl FnOnce(&Keys, &[u8], Acquisition<'_>, Terms) -> Call,
) -> Result<Hold, NotExchanged> {
    let session = old.session.clone();
    let options = plan.options();
    if options.renewed && old.state.deadline().left() < options.lease / 2 {
        // If this fails, the exchange will report why.
        drop(extend(&session, &old.state, options.lease).await);
    }
    if !old.state.is_exclusive()
        && let Err(why) = Box::pin(check_gate(&session.core)).await
    {
        return Err(NotExchanged::Backend(old, why.into_error()));
    }
    if let Err(reason) = old.suspend() {
        return Err(NotExchanged::Lost(old.lost(reason)));
    }
    let Some(mut new) = InFlight::begin(&session, plan.clone(), Cleanup::Release) else {
        return Err(NotExchanged::Lost(old.lost(LostReason::Shutdown)));
    };
    let core = &session.core;
    let until = old.state.deadline();
    plan.continues(&old.state.plan);
    let ended = &old.state.plan.acquisition.id;
    let call = call(plan.spec.keys(), ended, plan.acquisition.wire(), core.terms());
    let lost = |old: Hold, reason| Err(NotExchanged::Lost(old.lost(reason)));
    let mut doubtful = false;
    loop {
        let answer = match new.send(&call, until).await {
            Ok(Reply::Answer(answer)) => answer,
            Ok(Reply::Decided(_)) => return lost(old, LostReason::Shutdown),
            // The call may have run, or transient errors have outlasted the old hold.
            Err(failed) if failed.doubtful || doubtful || until.passed() => {
                return lost(old, LostReason::Unreachable);
            }
            Err(failed) => return Err(NotExchanged::Backend(old.resume(), failed.error)),
        };
        doubtful |= answer.doubtful;
        match ExchangeReply::decode(&answer.reply) {
            Ok(_) if old.state.plan.is_void() => return lost(old, LostReason::Expired),
            // The new hold exists. Repeat the call, so that the script serves the remaining waiters.
            Ok(ExchangeReply::Done { again: true, .. }) => doubtful = true,
            Ok(ExchangeReply::Done { token, left_ms, .. }) => {
                // The new hold ends when the old one would have, which may have been extended. A fixed lease ignores
                // the reply, which includes `hold_at_least`.
                let reported = core.deadline(answer.sent, left_ms, options.lease);
                let deadline = if options.renewed { reported.max(until) } else { until };
                let Ok(hold) = new.into_hold(token, deadline) else {
                    return lost(old, LostReason::Shutdown);
                };
                // `hold_at_most` counts from the first guard.
                hold.state.limit_to(old.state.limit());
                if !Box::pin(admit_exchanged(&hold, &old)).await {
                    return lost(old, hold.state.known_loss().unwrap_or(LostReason::Unreachable));
                }
                hold.state.replaces(&old.state);
                old.replaced();
                return Ok(hold.continues());
            }
            // Perhaps only expired holds prevent it. The next call clears away more of them.
            Ok(ExchangeReply::Refused { again: true }) => {}
            // I24: a duplicate may have run at another master, where withdrawing `new` would end the hold.
            Ok(ExchangeReply::Refused { again: false }) if doubtful && core.has_quarantine() => {
                return lost(old, LostReason::Unreachable);
            }
            Ok(ExchangeReply::Refused { again: false }) => {
                // A late duplicate could still succeed. Withdrawing leaves a tombstone, which rejects it.
                if doubtful {
                    let Ok(Some(ReleaseReply::NotHeld { .. })) = new.withdraw(until).await else {
                        return lost(old, LostReason::Unreachable);
                    };
                }
                new.nothing_left();
                return Err(NotExchanged::Refused(old.resume()));
            }
            Ok(ExchangeReply::NotHeld { why }) => return lost(old, LostReason::of(why)),
            Ok(ExchangeReply::Cancelled) => return lost(old, LostReason::Shutdown),
            Err(_) => return lost(old, LostReason::Unreachable),
        }
    }
}
