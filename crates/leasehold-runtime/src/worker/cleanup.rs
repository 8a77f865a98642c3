//! Ending what a dropped guard, a dropped future or a lost hold has left on the server.

use std::sync::Arc;

use leasehold_lua::reply::ReleaseReply;
use tokio::sync::mpsc;

use crate::clock::now;
use crate::event::Event;
use crate::handle::{Cleanup, Core, Task};
use crate::ops::{Caller, loss_in, send};
use crate::plan::Plan;
use crate::telemetry;

/// Ends an acquisition. It tries until the server replies, or until everything has ended by itself: a hold ends with
/// its lease; a waiter ends with its deadline and the grant that it may get until then. Returns `false` if it has given
/// up before that.
///
/// An extended hold lasts longer, so it goes back to `tasks`. Otherwise the holds of one unreachable server could take
/// all turns for hours.
pub(super) async fn end(
    core: Arc<Core>,
    tasks: mpsc::UnboundedSender<Task>,
    plan: Arc<Plan>,
    late: bool,
    mut cleanup: Cleanup,
) -> bool {
    let settings = &core.settings;
    let held = plan.options().lease.max(settings.timeouts.response);
    let (call, longest) = match cleanup {
        Cleanup::Cancel => {
            let waits = settings.waiter_deadline + settings.grant_lease;
            (plan.cancel(late, core.terms()), held.max(waits))
        }
        Cleanup::Release | Cleanup::ReleaseAndReport { .. } => {
            (plan.release(late, core.terms()), held)
        }
    };
    let until = now().plus(longest);
    let (mut verdict, mut doubtful) = (None, false);
    // Only the first reply says what happened. A script that wants another call just has more waiters to grant to.
    while let Ok(answer) = send(&core, Caller::Worker, &call, until, || ()).await {
        let Ok(reply) = ReleaseReply::decode(&answer.reply) else { break };
        let again = reply.again() && !until.passed();
        doubtful |= verdict.is_none() && answer.doubtful;
        verdict.get_or_insert(reply);
        if !again {
            break;
        }
    }
    if verdict.is_none() && until.passed() && plan.latest_end().is_some_and(|end| !end.passed()) {
        if let Cleanup::ReleaseAndReport { doubtful } = &mut cleanup {
            *doubtful = true;
        }
        return tasks.send(Task::End { plan, late, cleanup }).is_ok();
    }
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
