//! Scenarios: tests that run over every kind of lock they apply to, in simulated time and on a real server.
//!
//! A scenario is a function that gets a [`Rig`]. The list in [`each_scenario`](crate::each_scenario) names the kinds of
//! lock that it applies to. To add a primitive, add a [`Kind`]. To add a scenario, add a line to the list.

#![expect(clippy::missing_errors_doc, reason = "the errors are those of the locks")]

mod faults;
pub mod holding;
mod list;
mod lock;
pub mod reentry;
mod rig;
pub mod waiting;

/// The lease in scenarios that need a short one. It is long enough for pauses of two seconds, which busy machines have.
const LEASE: std::time::Duration = std::time::Duration::from_secs(4);

pub use lock::{Hold, Kind, Lock};
pub use rig::{Client, Rig, eventually, on_redis, on_service, simulated, simulated_passing};
