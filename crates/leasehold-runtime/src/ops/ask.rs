//! Sends the `acquire` script for one lock, and decodes the reply: granted, queued or refused.
//!
//! Admission control calls this, on the fast path or from its dispatcher. `acquire.rs` continues with the resulting
//! [`Entered`]. While a waiter is queued, the worker *checks* it: it periodically asks Redis for the waiter's state.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::reply::AcquireReply;
use leasehold_lua::{Call, Mode};

use super::durability::{check_room, minds_evictions};
use super::hold::Hold;
use super::in_flight::{InFlight, Reply};
use super::retry::Answer;
use super::same_master::await_one_master;
use super::usable::check_early;
use super::wait::Wait;
use crate::clock::{Sample, now};
use crate::error::AcquireError;
use crate::handle::{Core, SessionHandle};
use crate::plan::{Plan, Spec};
use crate::state::{Cleanup, HoldState, Outcome, QueuePlace, Statement, Timer};

/// The longest delay before a waiter's first check, if the session receives no Pub/Sub messages.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// `None` if the lock is busy, and the acquire does not queue.
pub(super) type Asked = Result<Option<Entered>, AcquireError>;

/// An acquisition that the server has queued or granted. Its waiter has not collected the grant.
pub(crate) struct Entered {
    pub(super) flight: InFlight,
    /// The grant, if it has come already.
    pub(super) grant: Option<Arc<HoldState>>,
    /// The result of [`check_early`], if the dispatcher has run it for the waiter. Boxed, because that is rare.
    pub(super) checked: Option<Box<Result<(), AcquireError>>>,
    pub(super) position: u64,
    /// How long after its deadline the caller received this value.
    pub(super) overdue: Duration,
}

impl Entered {
    pub(super) fn new(flight: InFlight, grant: Option<Arc<HoldState>>, position: u64) -> Self {
        Self { flight, grant, checked: None, position, overdue: Duration::ZERO }
    }

    /// The hold of a multi-lock's member. A member never queues, so only a shutdown leaves it without a grant.
    pub(crate) fn into_hold(self) -> Result<Hold, AcquireError> {
        let closed = || AcquireError::Closed { name: self.flight.plan.name().clone() };
        let state = self.grant.ok_or_else(closed)?;
        self.flight.decide(Outcome::Granted(state))
    }

    /// Waits until a shared place is granted, and makes any call that the grant needs to be usable. The dispatcher does
    /// this before it assigns the place, because the oldest waiter would often be dropped during that call.
    pub(super) async fn granted(&mut self, wait: Wait) -> Result<(), AcquireError> {
        let state = match &self.grant {
            Some(state) => state,
            None => match self.flight.decision().await {
                Outcome::Granted(state) => self.grant.insert(state),
                Outcome::Refused(error) => return Err(error),
            },
        };
        if state.clear_collection_deadline() {
            self.flight.session.core.schedule.remove(&Timer::Renew(state.plan.uuid()));
        }
        self.checked = check_early(&self.flight.session, state, wait).await.map(Box::new);
        Ok(())
    }
}

/// Asks for a lock, and joins its queue if necessary.
pub(super) async fn ask(session: &SessionHandle, plan: &Arc<Plan>, wait: Wait) -> Asked {
    let core = &session.core;
    let name = plan.name().clone();
    if core.deadline(wait.began, u64::MAX, plan.options().lease) <= wait.began {
        // The clock margin is longer than the lease: no grant could be of use.
        return Err(AcquireError::ValidityTooShort { name, remaining: Duration::ZERO });
    }
    check_master(core, &plan.spec, wait).await?;
    let (call, statement) = call_for(core, plan, wait);
    let begun = InFlight::begin(session, plan.clone(), Cleanup::Cancel);
    let mut flight = begun.ok_or_else(|| AcquireError::Closed { name: name.clone() })?;
    let (answer, reply, other_limit) = loop {
        let sent = flight.send_with(&mut [], wait.caller, &call, wait.until).await;
        let answer = match sent.map_err(|failed| flight.failed(failed.error))? {
            Reply::Decided(outcome) => return decided(flight, outcome),
            Reply::Answer(answer) => answer,
        };
        let reply = AcquireReply::decode(&answer.reply);
        let (reply, other_limit) = reply.map_err(|error| flight.failed(error.into()))?;
        if !wants_another_call(&reply) {
            break (answer, reply, other_limit);
        }
    };
    if let Some(statement) = statement {
        statement.answered();
    }
    if let Some(server) = other_limit {
        core.report_limit(&plan.spec, server);
    }
    let error = match reply {
        AcquireReply::Taken { token, left_ms, now_us } => {
            read_clock(core, plan, &answer, now_us);
            let deadline = core.deadline(answer.sent, left_ms, plan.options().lease);
            if deadline.passed() {
                return Err(AcquireError::ValidityTooShort { name, remaining: Duration::ZERO });
            }
            let grant = flight.grant(token, deadline);
            return Ok(Some(Entered::new(flight, grant, 0)));
        }
        AcquireReply::Queued { position, check_ms, ticket, now_us, .. } => {
            read_clock(core, plan, &answer, now_us);
            if let Some(position_sender) = &plan.acquisition.position_sender {
                position_sender.publish(position);
            }
            core.inboxes.expect_message(plan.spec.key());
            let check_at = now().plus(first_check(core, plan, check_ms));
            let time = Sample { sent: answer.sent, server_us: now_us };
            let place =
                QueuePlace::new(ticket, position, time, check_ms, plan.absent_ms(core.terms()));
            if !core.acquisitions.queued(plan.uuid(), place, check_at) {
                return Err(AcquireError::Closed { name });
            }
            return Ok(Some(Entered::new(flight, None, position)));
        }
        AcquireReply::Busy { .. } => None,
        AcquireReply::Saturated { retry_ms, .. } => {
            Some(AcquireError::Saturated { name, retry_after: Duration::from_millis(retry_ms) })
        }
        AcquireReply::TooManyEntries => Some(AcquireError::TooManyEntries { name }),
        AcquireReply::NeverFits => Some(AcquireError::NeverFits { name }),
        AcquireReply::Cancelled => {
            // If the worker has ended the acquisition, report the worker's reason.
            if let Some(outcome) = flight.try_decision() {
                return decided(flight, outcome);
            }
            Some(AcquireError::Cancelled { name })
        }
    };
    flight.nothing_left();
    error.map_or(Ok(None), Err)
}

/// A semaphore's call states the session's number, unless a recent one has.
fn call_for<'a>(core: &'a Core, plan: &Plan, wait: Wait) -> (Arc<Call>, Option<Statement<'a>>) {
    let mode = match wait.queues {
        true => Mode::Wait { max_waiters: plan.options().max_waiters },
        false => Mode::Try,
    };
    let limit = plan.spec.limit;
    let statement = limit.and_then(|it| core.stated_limits.state(plan.spec.key(), it, wait.began));
    let call = Arc::new(plan.acquire(mode, core.terms(), limit.is_some() && statement.is_none()));
    (call, statement)
}

fn decided(flight: InFlight, outcome: Outcome) -> Asked {
    match outcome {
        Outcome::Granted(state) => Ok(Some(Entered::new(flight, Some(state), 0))),
        Outcome::Refused(error) => Err(error),
    }
}

/// Whether the script stopped at its work limit (I18), and must be called again at once.
fn wants_another_call(reply: &AcquireReply) -> bool {
    matches!(
        reply,
        AcquireReply::Queued { again: true, .. }
            | AcquireReply::Busy { again: true, .. }
            | AcquireReply::Saturated { again: true, .. }
    )
}

fn read_clock(core: &Core, plan: &Plan, answer: &Answer, server_us: u64) {
    core.read_clock(plan.spec.key(), Sample { sent: answer.sent, server_us });
}

/// The delay before a new waiter's first check. Holders probably use the same lease as this waiter, so the lock may be
/// free after one lease. Without Pub/Sub messages, the check comes sooner.
fn first_check(core: &Core, plan: &Plan, check_ms: u64) -> Duration {
    let heard = core.inboxes.is_up_for(plan.spec.key());
    let longest = if heard { plan.options().lease } else { FIRST_POLL_INTERVAL };
    Duration::from_millis(check_ms).min(longest)
}

/// Fails if the session knows that the master of this lock can't be trusted with a grant.
async fn check_master(core: &Core, spec: &Spec, wait: Wait) -> Result<(), AcquireError> {
    if core.topology.abilities.several_masters().is_some() {
        Box::pin(await_one_master(core, spec.name(), wait)).await?;
    }
    if minds_evictions(core, spec) {
        Box::pin(check_room(core, spec, wait)).await?;
    }
    Ok(())
}
