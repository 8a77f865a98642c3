//! The call that acquires all members of a multi-lock or none (I16), and what its reply means.

use std::sync::Arc;

use leasehold_lua::multi::{self, Element, MultiReply};

use super::ask::Entered;
use super::durability::{check_room, minds_evictions};
use super::in_flight::{InFlight, Reply};
use super::retry::Answer;
use super::same_master::await_one_master;
use super::wait::Wait;
use crate::clock::Sample;
use crate::error::AcquireError;
use crate::handle::SessionHandle;
use crate::plan::Plan;
use crate::state::Cleanup;

/// One entry for each lock of a call; empty if a lock is busy, and the call does not queue.
pub(super) type AskedAll = Result<Vec<Entered>, AcquireError>;

/// Asks for all members with one call, which never queues.
pub(super) async fn ask_all(session: &SessionHandle, plans: &[Arc<Plan>], wait: Wait) -> AskedAll {
    if session.core.topology.abilities.several_masters().is_some() {
        Box::pin(await_one_master(&session.core, plans[0].name(), wait)).await?;
    }
    if let Some(plan) = plans.iter().find(|plan| minds_evictions(&session.core, &plan.spec)) {
        Box::pin(check_room(&session.core, &plan.spec, wait)).await?;
    }
    let mut flights = Vec::with_capacity(plans.len());
    for plan in plans {
        let closed = || AcquireError::Closed { name: plan.name().clone() };
        flights.push(InFlight::begin(session, plan.clone(), Cleanup::Cancel).ok_or_else(closed)?);
    }
    let elements: Vec<_> = flights.iter().map(|flight| element(&flight.plan)).collect();
    let call = Arc::new(multi::acquire(&elements, session.core.terms()));
    let Some((first, others)) = flights.split_first_mut() else { return Ok(Vec::new()) };
    let (answer, reply) = loop {
        let sent = first.send_with(others, wait.caller, &call, wait.until).await;
        let Reply::Answer(answer) = sent.map_err(|failed| first.failed(failed.error))? else {
            // These acquisitions do not queue, so the worker cannot have granted them: this is a shutdown.
            return Err(AcquireError::Closed { name: first.plan.name().clone() });
        };
        let reply =
            MultiReply::decode(&answer.reply).map_err(|error| first.failed(error.into()))?;
        if !matches!(reply, MultiReply::Busy { again: true, .. }) {
            break (answer, reply);
        }
    };
    if let MultiReply::Taken { now_us, holds } = &reply
        && holds.len() == flights.len()
    {
        return Ok(granted(session, flights, &answer, *now_us, holds));
    }
    // With these two replies, the call or a duplicate may hold some members. Dropping `flights` releases them.
    if !matches!(reply, MultiReply::Taken { .. } | MultiReply::Torn { .. }) {
        for flight in &mut flights {
            flight.nothing_left();
        }
    }
    let name = |which: u64| {
        let at = usize::try_from(which).unwrap_or_default();
        plans.get(at).unwrap_or(&plans[0]).name().clone()
    };
    match reply {
        MultiReply::Taken { .. } | MultiReply::Torn { .. } | MultiReply::Busy { .. } => {
            Ok(Vec::new())
        }
        MultiReply::Cancelled { which } => Err(AcquireError::Closed { name: name(which) }),
        MultiReply::NeverFits { which } => Err(AcquireError::NeverFits { name: name(which) }),
        MultiReply::TooManyEntries { which } => {
            Err(AcquireError::TooManyEntries { name: name(which) })
        }
    }
}

fn granted(
    session: &SessionHandle,
    flights: Vec<InFlight>,
    answer: &Answer,
    now_us: u64,
    taken: &[multi::Taken],
) -> Vec<Entered> {
    let core = &session.core;
    let mut members = Vec::with_capacity(flights.len());
    for (mut flight, taken) in flights.into_iter().zip(taken) {
        let plan = flight.plan.clone();
        core.read_clock(plan.spec.key(), Sample { sent: answer.sent, server_us: now_us });
        if taken.limit > 0 && plan.spec.limit != Some(taken.limit) {
            core.report_limit(&plan.spec, taken.limit);
        }
        let deadline = core.deadline(answer.sent, taken.left_ms, plan.options().lease);
        let grant = flight.grant(taken.token, deadline);
        members.push(Entered::new(flight, grant, 0));
    }
    members
}

fn element(plan: &Plan) -> Element<'_> {
    Element {
        verbs: plan.spec.verbs,
        keys: plan.spec.keys(),
        acquisition: plan.acquisition.wire(),
        limit: plan.spec.limit,
    }
}
