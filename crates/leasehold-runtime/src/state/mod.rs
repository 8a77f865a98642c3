//! The tables that callers and the worker of a session share. No I/O.

mod acquisitions;
mod admission;
mod hold_state;
mod outages;
mod quarantine;
mod replication;
mod schedule;
mod topics;
mod turns;

pub(crate) use acquisitions::{
    Acquisitions, Cleanup, FinishedWaiter, Grantee, Outcome, QueuePlace,
};
pub(crate) use admission::{
    Controller, Id, LatencySample, MAX_DIRECT_CALLS, MAX_QUEUEING_DELAY, OBSERVATION_INTERVAL,
    Permit, Setback, Shares, Step, Vacancy, Verdict,
};
pub(crate) use hold_state::{Evidence, HoldState};
pub(crate) use outages::{Finding, Outages, PATIENCE, Watch};
pub(crate) use quarantine::{Ask, Gate, Unconfirmed};
pub(crate) use replication::{Acknowledged, ReplicaWaiters, Replication, Request};
pub(crate) use schedule::{Job, Run, Schedule};
pub(crate) use topics::{Registration, Topics};
pub(crate) use turns::{Turn, Turns};

#[cfg(test)]
mod races;
