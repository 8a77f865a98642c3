#![doc = include_str!("../README.md")]

mod candidate;
#[cfg(feature = "cron")]
mod cron;
mod job;
mod role;
mod schedule;

pub use candidate::Closed;
pub use job::{Job, Run, Tick, TickError};
pub use leasehold_lua::job::Outcome;
pub use leasehold_runtime::exports::*;
pub use role::{Role, Term};
pub use schedule::Schedule;
