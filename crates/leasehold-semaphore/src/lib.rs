#![doc = include_str!("../README.md")]

mod semaphore;

pub use leasehold_runtime::engine::PassingPermit;
pub use leasehold_runtime::exports::*;
pub use semaphore::{LimitError, PassingSemaphore, PauseError, Permit, Permits, Semaphore, Usage};
