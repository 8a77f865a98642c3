//! The worker: the background thread of a session. It receives messages, checks on waiters, runs the watchdog that
//! renews leases, and cleans up, whatever the runtimes of the user are doing. `run.rs` has its event loop.

mod checks;
mod cleanup;
mod grants;
mod health_check;
mod inbox;
mod inboxes;
mod looks;
mod opening;
mod outages;
mod polling;
mod probe;
mod quarantine;
mod replacement;
mod run;
pub(crate) mod user_connection;
mod watchdog;

pub(crate) use opening::Start;
pub(crate) use run::start;

/// Tasks of the worker, which end with it. In a simulation they belong to the process that started them.
use crate::simulation::JoinSet;
