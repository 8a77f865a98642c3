//! Compares workloads with control runs that have no admission control.
//!
//! A workload consists of groups of callers, each of which uses one primitive. It is *healthy* if its control has neither a
//! busy server nor long waits. Each healthy workload has to keep two properties:
//!
//! - No harm: each group is served about as often as in the control, its tries are about as fast, and it is never denied a free lock.
//! - Recovery: the same holds again soon after a peak or a stall of the server.
//!
//! `health.rs`, `comparison.rs` and `verdict.rs` state the exact bounds, and `named.rs` has the named workloads.
//!
//! One seed can miss a harm that is close to its bound, or a backlog that grows too slowly to cause a timeout in the measured time.
//! The workloads use no cluster, replicas or quarantine, and latches, roles and periodic jobs are uncontended.
//!
//! In a control, every acquire sends its own call at once. Only the simulation can do that. The fixed seeds are 1 to 25, and `--seed`
//! prints a workload with its grants in each second.

mod callers;
mod comparison;
mod generator;
mod health;
mod named;
mod record;
mod request;
mod runner;
mod search;
mod verdict;
mod workload;

pub use runner::Admission;
pub use search::Search;
pub use verdict::Verdict;
pub use workload::Workload;
