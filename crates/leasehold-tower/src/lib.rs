#![doc = include_str!("../README.md")]

mod error;
#[cfg(feature = "http")]
mod http;
mod layer;
mod service;

pub use error::LimitError;
pub use layer::{OptionalPermits, PermitLayer};
pub use leasehold_runtime::exports::*;
pub use leasehold_semaphore::{Permits, Semaphore};
pub use service::PermitService;

#[cfg(feature = "http")]
pub use self::http::{HttpPermitLayer, HttpPermitService, PermitBody};
