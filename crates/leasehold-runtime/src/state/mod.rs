//! The tables that callers and the worker of a session share. No I/O.

mod acquisitions;
mod breakers;
mod call_limits;
mod facts;
mod hold_state;
mod inboxes;
mod pushes;
mod quarantine;
mod replication;
mod schedule;
mod standby;
mod stated_limits;
mod topics;

pub(crate) use acquisitions::{
    Acquisitions, Cleanup, FinishedWaiter, Grantee, Outcome, QueuePlace,
};
pub(crate) use breakers::{CircuitBreaker, CircuitBreakers, HEALTH_CHECK_TIMEOUT, ProbeResult};
pub(crate) use call_limits::{CallLimits, CallPermit, MAX_CALLS_PER_SERVER};
pub(crate) use facts::{Facts, FactsSource, FactsTable};
pub(crate) use hold_state::{Evidence, HoldState};
pub(crate) use inboxes::{Expectation, InboxTable};
pub(crate) use pushes::{PushPermit, Pushes, Refusal, SendQueueReceiver, SendStep, SentPush};
pub(crate) use quarantine::{ConfirmationRequest, Gate, Unconfirmed};
pub(crate) use replication::{
    Acknowledged, CallOutcome, CallRequest, ReplicaWaiters, Replication, ReplicationRequest,
};
pub(crate) use schedule::{Run, Schedule, Timer};
pub(crate) use standby::Standby;
pub(crate) use stated_limits::{StatedLimits, Statement};
pub(crate) use topics::{Registration, Topics};

#[cfg(test)]
mod races;
