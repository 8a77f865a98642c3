#![doc = include_str!("../README.md")]

mod arrival;
mod attempts;
mod error;
mod keep_alive;
mod latch;
mod options;
mod topic;

pub use arrival::Arrival;
pub use error::LatchError;
pub use latch::Latch;
pub use leasehold_lua::latch::{LARGEST_COUNT, LONGEST_ID};
pub use leasehold_runtime::exports::*;
pub use options::LatchOptions;
