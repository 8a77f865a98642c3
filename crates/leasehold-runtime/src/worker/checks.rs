//! Checks: the session asks the server about all of its waiters for one lock at once, so no waiter depends on a message
//! (I11). A check also shows that they are alive, and lets the server grant a lock whose lease has ended.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_lua::reply::{CheckAnswer, CheckReply};
use leasehold_lua::{Call, Reply, Terms, fair};

use super::grants::Grants;
use super::polling::{FIRST_FEW, Front};
use crate::backend::Failure;
use crate::clock::{Moment, Sample, jittered, now};
use crate::error::{AcquireError, BackendError};
use crate::handle::{Core, Task};
use crate::plan::{Plan, Spec};
use crate::state::{QueuePlace, Run};

/// One call asks for at most this many waiters.
const LARGEST_CHECK: usize = 100;

/// What the replies to one check have shown.
#[derive(Default)]
struct Seen {
    front: Option<Front>,
    /// The script saw no subscriber, so it will send no message.
    is_unheard: bool,
    has_failed: bool,
    /// When the next check is due.
    due: Moment,
}

/// Asks for the waiters for one lock, and schedules their next check.
pub(super) async fn check(grants: Grants, key: Arc<[u8]>, run: Run) {
    let core = grants.core.clone();
    let mut plans = core.acquisitions.waiters(&key);
    let is_partial = plans.len() > FIRST_FEW && grants.pace.few_suffice(&key);
    if is_partial {
        plans.truncate(FIRST_FEW);
    }
    let mut seen = Seen::default();
    let Some(spec) = plans.first().map(|plan| plan.spec.clone()) else { return };
    for chunk in plans.chunks(LARGEST_CHECK) {
        while check_chunk(&grants, &spec, chunk, &mut seen).await.is_continue() {}
    }
    let hears = core.hears_of(&key);
    match (!seen.has_failed).then_some(seen.due) {
        Some(next) if core.topology.is_mute_at(&key) || (hears && seen.is_unheard) => {
            let all_due = (!is_partial).then(|| next.min(now().plus(core.settings.check_every)));
            run.next_at(grants.pace.polled(&key, seen.front, all_due).min(next));
            if seen.front.is_none() && !is_partial {
                grants.pace.forget(&key);
            }
        }
        Some(next) if hears => {
            grants.pace.forget(&key);
            run.next_at(if is_partial { now() } else { next });
        }
        // While the inbox is down, or after a failure, the next check comes after a short pause. The server expects it
        // within a grant lease, or it passes the waiters.
        Some(_) | None => {
            grants.pace.forget(&key);
            run.next_soon(now().plus(core.settings.check_every));
        }
    }
}

/// Continues if the script wants the same call again.
async fn check_chunk(
    grants: &Grants,
    spec: &Spec,
    plans: &[Arc<Plan>],
    seen: &mut Seen,
) -> ControlFlow<()> {
    let core = &grants.core;
    let _turn = core.turn(spec.key()).await;
    // Choose the waiters after the pause. One that has left meanwhile would be put back into the queue, and the lock
    // would be granted to nobody (I9).
    let asked = core.acquisitions.asking(plans);
    if asked.is_empty() {
        return Break(());
    }
    core.counters.checks.fetch_add(1, Ordering::Relaxed);
    // The waiters of a session are absent together, so the longest time that one of them asks for applies to all.
    let terms = core.terms();
    let absent_ms = asked.iter().map(|(plan, _)| plan.absent_ms(terms)).max().unwrap_or(0);
    let (sent, call) = (now(), call_for(spec, &asked, terms, absent_ms));
    let answer = core.background.call(&call, core.settings.timeouts.response).await;
    if !answer.as_ref().is_err_and(|failure| failure.may_have_run) {
        asked.iter().for_each(|(plan, _)| core.acquisitions.answered(plan.uuid()));
    }
    let reply = match answer.and_then(|reply| read(&reply, asked.len())) {
        Ok(reply) => reply,
        Err(failure) => {
            core.note_failure(&failure);
            // A refusal that will not pass ends the waits. Any other failure leads to another check.
            for (plan, _) in asked.iter().filter(|_| !failure.transient) {
                let (name, source) = (plan.name().clone(), failure.error.clone());
                grants.refuse(plan, true, AcquireError::Backend { name, source });
            }
            seen.has_failed = true;
            return Break(());
        }
    };
    core.read_clock(spec.key(), Sample { sent, server_us: reply.now_us });
    for ((plan, place), answer) in asked.iter().zip(&reply.answers) {
        if let CheckAnswer::Queued { ticket, position } = *answer {
            let own = (position, plan.uuid());
            seen.front = Some(seen.front.map_or(own, |front| front.min(own)));
            let new = QueuePlace::new(ticket, reply.now_us, absent_ms);
            core.acquisitions.placed(plan.uuid(), place.ticket, new);
        }
        settle(grants, plan, sent, answer);
    }
    if !reply.heard {
        seen.is_unheard = true;
        core.inbox_doubted.notify_waiters();
    }
    let check_ms =
        asked.iter().map(|(plan, _)| plan.acquisition.lease_ms).fold(reply.check_ms, u64::min);
    seen.due = seen.due.min(now().plus(pause(core, check_ms)));
    if reply.again { Continue(()) } else { Break(()) }
}

fn read(reply: &Reply, count: usize) -> Result<CheckReply, Failure> {
    let reply = CheckReply::decode(reply).map_err(Failure::unreadable)?;
    let too_few = || Failure::unreadable(BackendError::unexpected("a check got too few replies"));
    if reply.answers.len() == count { Ok(reply) } else { Err(too_few()) }
}

fn call_for(spec: &Spec, asked: &[(Arc<Plan>, QueuePlace)], terms: Terms, absent_ms: u64) -> Call {
    let waiting = asked.iter().map(|(plan, place)| (plan.acquisition.wire(), place.ticket));
    if absent_ms == 0 {
        return spec.verbs.check(spec.keys(), spec.limit, waiting, terms);
    }
    let promised_ms = asked.first().map_or(0, |(_, place)| place.promised_ms);
    fair::check_patiently(spec.keys(), waiting, terms, absent_ms, promised_ms)
}

/// Regular pauses are jittered, so that sessions that started together do not stay in step. A shorter one ends exactly
/// with a lease.
pub(super) fn pause(core: &Core, check_ms: u64) -> Duration {
    let pause = Duration::from_millis(check_ms);
    if pause >= core.settings.check_every {
        jittered(pause)
    } else {
        pause + Duration::from_millis(1)
    }
}

fn settle(grants: &Grants, plan: &Arc<Plan>, sent: Moment, answer: &CheckAnswer) {
    let (core, name) = (&grants.core, plan.name().clone());
    let error = match *answer {
        CheckAnswer::Queued { position, .. } => {
            if let Some(seat) = &plan.acquisition.seat {
                seat.publish(position);
            }
            return;
        }
        CheckAnswer::Taken { token, left_ms } => {
            if left_ms < plan.acquisition.lease_ms {
                // It was granted before this check, so its message is late or lost.
                core.inbox_doubted.notify_waiters();
            }
            let deadline = core.deadline(sent, left_ms, plan.options().lease);
            let shortest = core.settings.first_lease(plan.options()) / 3;
            return if deadline.passed() {
                grants.missed(plan);
            } else if Duration::from_millis(left_ms) < shortest {
                grants.give(Task::Claim { plan: plan.clone(), token });
            } else {
                grants.grant(plan, token, deadline);
            };
        }
        CheckAnswer::Cancelled => AcquireError::Cancelled { name },
        CheckAnswer::NeverFits => AcquireError::NeverFits { name },
        CheckAnswer::TooManyEntries => AcquireError::TooManyEntries { name },
    };
    grants.refuse(plan, false, error);
}
