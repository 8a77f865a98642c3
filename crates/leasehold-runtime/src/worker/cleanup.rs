//! Removes what a dropped guard, a dropped future or a lost hold has left on the server (I9).
//!
//! `Drop` can't await, so the worker sends the release or cancellation, and retries it through an outage. For a dropped
//! guard, an event reports a lost lock or an unknown outcome (I7).

use std::sync::Arc;

use leasehold_lua::reply::ReleaseReply;
use tokio::time::timeout;

use crate::clock::{Moment, now, sleep_until};
use crate::event::Event;
use crate::handle::Core;
use crate::ops::{Caller, Released, send};
use crate::plan::{Calls, Plan};
use crate::state::{Cleanup, FinishedWaiter};
use crate::telemetry;

/// Whether anything of an acquisition may be left on the server after its cleanup.
pub(super) enum End {
    /// The server has replied, or everything has expired.
    Certain,
    GivenUp,
}

/// Ends an acquisition, retrying until the server replies or the acquisition has expired there. The wait for a permit
/// counts towards that time, so an outage keeps no cleanup in memory for longer.
pub(super) async fn end(core: Arc<Core>, plan: Arc<Plan>, calls: Calls, cleanup: Cleanup) -> End {
    if !core.topology.opening.is_open() {
        core.acquisitions.forget(plan.uuid()); // Its calls were never sent.
        return End::Certain;
    }
    let until = expiry(&core, &plan, cleanup);
    let permit = timeout(until.left(), core.permits.for_cleanup(plan.spec.key(), cleanup)).await;
    let reply_due = now().plus(core.settings.timeouts.response);
    let verdict = match permit {
        // Boxed, because tens of thousands of cleanups may wait for permits.
        Ok(_) => Box::pin(send_with_retries(&core, &plan, calls, cleanup, until)).await,
        Err(_) => None,
    };
    match verdict {
        Some(_) => core.acquisitions.finish(plan.uuid()),
        None => core.acquisitions.forget(plan.uuid()),
    }
    mark!(if cleanup == Cleanup::Cancel && verdict == Some(Released::Done), "a cancel met a grant");
    if matches!(cleanup, Cleanup::ReleaseAndReport { .. }) {
        let name = plan.name().clone();
        match verdict.unwrap_or(Released::Unknown) {
            Released::Done => {}
            Released::Lost(reason) => {
                telemetry::lost(&plan.spec, reason);
                core.events.emit_for(plan.acquisition.trace, &Event::Lost { name, reason });
            }
            Released::Unknown => {
                core.events.emit_for(plan.acquisition.trace, &Event::ReleaseUnknown { name })
            }
        }
    }
    if verdict.is_none() && until.passed() && permit.is_ok() {
        // Its call may still be at the server. Otherwise cleanups that are about to expire would pass the permit on at once.
        sleep_until(reply_due).await;
    }
    if verdict.is_some() || until.passed() { End::Certain } else { End::GivenUp }
}

/// Gives back a grant to a waiter that has finished. If that fails, the grant ends with its short lease.
pub(super) async fn give_back(core: Arc<Core>, waiter: FinishedWaiter) {
    let call = Arc::new(waiter.cancel(core.terms()));
    let until = now().plus(core.settings.grant_lease);
    while !until.passed() {
        let Ok(answer) = send(&core, Caller::Worker, &call, until).await else { return };
        if !ReleaseReply::decode(&answer.reply).is_ok_and(|reply| reply.again()) {
            return;
        }
    }
}

/// When the acquisition expires without a cleanup. A hold ends with its lease or its extension. A waiter lasts until
/// its deadline, plus the lease of a grant that it may get until then.
fn expiry(core: &Core, plan: &Plan, cleanup: Cleanup) -> Moment {
    let settings = &core.settings;
    let mut longest = plan.options().lease.max(settings.timeouts.response);
    if cleanup == Cleanup::Cancel {
        longest = longest.max(settings.waiter_deadline + settings.grant_lease);
    }
    let end = now().plus(longest);
    plan.latest_end().map_or(end, |latest| latest.max(end))
}

/// Sends the release or cancellation, with retries. `None` if no readable reply has come.
async fn send_with_retries(
    core: &Core,
    plan: &Plan,
    calls: Calls,
    cleanup: Cleanup,
    until: Moment,
) -> Option<Released> {
    let mut doubtful = cleanup == Cleanup::ReleaseAndReport { doubtful: true };
    let mut verdict = None;
    // Only the first reply says what happened. A script that wants another call just has more waiters to grant to.
    loop {
        let end = if cleanup == Cleanup::Cancel { Plan::cancel } else { Plan::release };
        let call = end(plan, calls, core.terms());
        // A release carries the remaining time of `hold_at_least`. That goes stale in an outage, so the call is rebuilt
        // after each response timeout.
        let is_dated = cleanup != Cleanup::Cancel && !plan.options().hold_at_least.is_zero();
        let fresh_for = core.settings.timeouts.response;
        let stale = if is_dated { until.min(now().plus(fresh_for)) } else { until };
        let answer = match send(core, Caller::Worker, &call.into(), stale).await {
            Ok(answer) => answer,
            Err(failed) if stale.passed() && !until.passed() => {
                doubtful |= failed.doubtful;
                continue;
            }
            Err(_) => break,
        };
        let Ok(reply) = ReleaseReply::decode(&answer.reply) else { break };
        verdict.get_or_insert(Released::of(plan, &reply, doubtful || answer.doubtful));
        if !reply.again() || until.passed() {
            break;
        }
        core.acquisitions.released(plan.uuid());
    }
    verdict
}
