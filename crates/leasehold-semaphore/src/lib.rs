#![doc = include_str!("../README.md")]

mod semaphore;

pub use leasehold_runtime::exports::*;
pub use semaphore::{LimitError, PauseError, Permit, Permits, Semaphore, Usage};
