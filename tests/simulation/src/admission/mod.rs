//! Compares workloads with control runs that have no admission control (README.md, "Admission control").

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
