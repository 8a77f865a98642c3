//! Ending what a dropped guard, a dropped future or a lost hold has left on the server.

use std::sync::Arc;

use leasehold_lua::reply::ReleaseReply;
use tokio::time::timeout;

use crate::clock::{Moment, now};
use crate::event::Event;
use crate::handle::{Cleanup, Core};
use crate::ops::{Caller, loss_in, send};
use crate::plan::Plan;
use crate::telemetry;

/// Ends an acquisition. It tries until the server replies, or until everything has ended by itself. The wait for its
/// turn counts towards that time, so an outage leaves nothing in memory for longer. Returns `false` if it has given up
/// before that.
pub(super) async fn end(core: Arc<Core>, plan: Arc<Plan>, late: bool, cleanup: Cleanup) -> bool {
    let until = ends_by_itself(&core, &plan, cleanup);
    let (verdict, doubtful) = match timeout(until.left(), core.cleanup_turn(plan.spec.key())).await
    {
        // Boxed, because tens of thousands of cleanups may wait for their turns.
        Ok(_turn) => Box::pin(ask(&core, &plan, late, cleanup, until)).await,
        Err(_) => (None, false),
    };
    core.acquisitions.forget(plan.uuid());
    mark!(
        if cleanup == Cleanup::Cancel && matches!(verdict, Some(ReleaseReply::Released { .. })),
        "a cancel met a grant"
    );
    if let Cleanup::ReleaseAndReport { doubtful: before } = cleanup {
        report(&core, &plan, verdict.as_ref(), before || doubtful);
    }
    verdict.is_some() || until.passed()
}

/// A hold ends with its lease, or with its extension. A waiter ends with its deadline, and the grant that it may get
/// until then.
fn ends_by_itself(core: &Core, plan: &Plan, cleanup: Cleanup) -> Moment {
    let settings = &core.settings;
    let mut longest = plan.options().lease.max(settings.timeouts.response);
    if cleanup == Cleanup::Cancel {
        longest = longest.max(settings.waiter_deadline + settings.grant_lease);
    }
    let end = now().plus(longest);
    plan.latest_end().map_or(end, |latest| latest.max(end))
}

/// Returns the server's first reply, and whether an earlier copy of the call got none.
async fn ask(
    core: &Core,
    plan: &Plan,
    late: bool,
    cleanup: Cleanup,
    until: Moment,
) -> (Option<ReleaseReply>, bool) {
    let (mut verdict, mut doubtful) = (None, false);
    // Only the first reply says what happened. A script that wants another call just has more waiters to grant to.
    loop {
        let call = match cleanup {
            Cleanup::Cancel => plan.cancel(late, core.terms()),
            Cleanup::Release | Cleanup::ReleaseAndReport { .. } => plan.release(late, core.terms()),
        };
        // A release says how much of a cool-down is left, so an outage must not make it old.
        let is_dated = cleanup != Cleanup::Cancel && !plan.options().hold_at_least.is_zero();
        let fresh_for = core.settings.timeouts.response;
        let stale = if is_dated { until.min(now().plus(fresh_for)) } else { until };
        let answer = match send(core, Caller::Worker, &call.into(), stale, || ()).await {
            Ok(answer) => answer,
            Err(failed) if stale.passed() && !until.passed() => {
                doubtful |= verdict.is_none() && failed.doubtful;
                continue;
            }
            Err(_) => break,
        };
        let Ok(reply) = ReleaseReply::decode(&answer.reply) else { break };
        let again = reply.again() && !until.passed();
        doubtful |= verdict.is_none() && answer.doubtful;
        verdict.get_or_insert(reply);
        if !again {
            break;
        }
    }
    (verdict, doubtful)
}

/// I7: "not held" says nothing if an earlier copy may have released it.
fn report(core: &Core, plan: &Plan, verdict: Option<&ReleaseReply>, doubtful: bool) {
    let name = plan.name().clone();
    match verdict.map(loss_in) {
        Some(None) => {}
        Some(Some(reason)) if !doubtful => {
            telemetry::lost(&plan.spec, reason);
            core.events.emit(&Event::Lost { name, reason });
        }
        Some(Some(_)) | None => core.events.emit(&Event::ReleaseUnknown { name }),
    }
}
