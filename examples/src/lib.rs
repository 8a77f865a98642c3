//! The examples are in `src/bin`, and share no code. This library only tests the pages of the guide that need their
//! dependencies.

/// The exporter's setup in the guide.
#[cfg(doctest)]
#[doc = include_str!("../../crates/leasehold/src/guide/metrics.md")]
pub mod metrics {}

/// The web service of the guide.
#[cfg(doctest)]
#[doc = include_str!("../../crates/leasehold/src/guide/limits.md")]
pub mod limits {}

/// The webhook sender of the guide.
#[cfg(doctest)]
#[doc = include_str!("../../crates/leasehold/src/guide/job_queues.md")]
pub mod job_queues {}
