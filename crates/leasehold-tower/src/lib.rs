#![doc = include_str!("../README.md")]

mod error;
#[cfg(feature = "http")]
mod http;
mod layer;

pub use error::LimitError;
pub use layer::{PermitLayer, PermitService};
pub use leasehold_runtime::exports::*;
pub use leasehold_semaphore::{Permits, Semaphore};

#[cfg(feature = "http")]
pub use self::http::{HttpPermitLayer, HttpPermitService, PermitBody};
