//! The errors of a latch.

use std::time::Duration;

use leasehold_runtime::{BackendError, ConfigError, Name};

/// An operation on a latch failed, or the latch did not open.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum LatchError {
    /// Nobody has armed the latch, or it was reset or has expired before this call.
    #[error("the latch \"{name}\" is not armed")]
    NotArmed {
        /// The latch.
        name: Name,
    },
    /// The latch expired before it opened: nobody counted down for as long as
    /// [`expires_after`](crate::LatchOptions::expires_after) allows, or Redis lost its keys. Whether the work is done
    /// is unknown.
    #[error(
        "the latch \"{name}\" expired before it opened (expires_after), or redis lost its keys"
    )]
    Expired {
        /// The latch.
        name: Name,
    },
    /// The latch was reset, and perhaps armed again.
    #[error("the latch \"{name}\" was reset")]
    Reset {
        /// The latch.
        name: Name,
    },
    /// Whether the generation of an [`Arrival`](crate::Arrival) has opened is unknown, because the latch has expired
    /// or [no longer remembers it](crate::Arrival#how-long-the-outcome-is-known), or because Redis lost its keys.
    #[error(
        "the latch \"{name}\" has no record of whether it opened: it has expired (expires_after) or was armed again, \
         or redis lost its keys"
    )]
    Forgotten {
        /// The latch.
        name: Name,
    },
    /// The latch did not open in time.
    #[error("the latch \"{name}\" did not open within {waited:?}")]
    TimedOut {
        /// The latch.
        name: Name,
        /// How long the caller waited.
        waited: Duration,
    },
    /// The session was shut down.
    #[error("the session is shut down")]
    Closed,
    /// A setting is not valid. Nothing was sent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A call that changes the latch got no reply, or failed halfway. It may have run, or may still run.
    #[error("the latch \"{name}\" may or may not have changed: {source}")]
    Unknown {
        /// The latch.
        name: Name,
        /// The last error.
        source: BackendError,
    },
    /// Redis was unreachable or overloaded, or refused the call. The latch was not changed.
    #[error("the latch \"{name}\" cannot be used: {source}")]
    Backend {
        /// The latch.
        name: Name,
        /// The cause.
        source: BackendError,
    },
    /// The latch is armed or open with another count, so its waiters would pass too early or never. Nothing has changed.
    #[error(
        "the latch \"{name}\" has the count {stored}, not {count}; reset it, or use another name"
    )]
    #[non_exhaustive]
    OtherCount {
        /// The latch.
        name: Name,
        /// The count of this call.
        count: u32,
        /// The count that it was armed with.
        stored: u64,
    },
}

leasehold_runtime::debug_as_display!(LatchError);
