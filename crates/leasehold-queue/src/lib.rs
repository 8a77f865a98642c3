#![doc = include_str!("../README.md")]

mod backoff;
mod delivery;
mod error;
mod listing;
#[cfg_attr(not(feature = "metrics"), path = "metrics_off.rs")]
mod metrics;
mod operators;
mod options;
mod partitioned;
mod push;
mod pushed;
mod queue;
mod repair;
mod slots;
mod topic;
mod worker;

pub use delivery::{Delivery, Failure};
pub use error::{PauseError, PushError, WorkError};
pub use leasehold_runtime::exports::*;
pub use listing::{Cursor, JobState, Page, Status, StoredJob};
pub use options::QueueOptions;
pub use partitioned::PartitionedQueue;
pub use pushed::Pushed;
pub use queue::JobQueue;
pub use repair::{RepairError, RepairEvent};
