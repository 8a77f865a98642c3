#![doc = include_str!("../README.md")]

mod admission;
mod bugs;
mod checker;
mod clients;
mod comparison;
mod faults;
mod isolated;
mod lock_state;
mod log;
mod marks;
mod network;
mod overload;
mod primitive;
mod process;
mod promises;
mod randomness;
mod run;
mod server;
mod shared;
mod simulate;
mod summary;
mod topology;
mod user_log;
mod world;

pub use admission::{Admission, Search, Verdict, Workload};
pub use bugs::{SCRIPT_BUGS, ScriptBug};
pub use clients::drop_after;
pub use comparison::Comparison;
pub use isolated::report_if_asked;
pub use leasehold_testing::ConnectionId;
pub use log::LogLevel;
pub use network::{Delays, Network};
pub use overload::SEEDS_PER_OVERLOAD;
pub use primitive::Primitive;
pub use process::Process;
pub use promises::{Cases, Promise, Tally};
pub use randomness::seed_this_thread;
pub use run::{Report, SEEDS_PER_JOB_QUEUE, SEEDS_PER_QUARANTINE, run, run_with};
pub use server::{Address, Loss, Server, is_marker};
pub use simulate::simulate;
pub use summary::Summary;
pub use topology::{Cluster, Replicated, Topology};

/// With the allocator of the C library, a quarter of a run's time would go into allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
