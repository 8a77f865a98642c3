//! Errors of upgrades and downgrades. What is still held comes back with the error.

use leasehold_runtime::engine::ExchangeError;
use leasehold_runtime::{BackendError, Lost};

use crate::{Read, ReadGuard, Write, WriteGuard};

/// A reader did not become the writer.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum UpgradeError {
    /// Others hold the lock, too. You still read, and can try again when they have released it. If two readers want to
    /// write, one of them has to release the lock first.
    #[error("\"{}\" has other readers", .0.name())]
    Refused(ReadGuard),
    /// The guard belongs to another lock or another session. It is unchanged.
    #[error("this hold of \"{}\" belongs to another lock or another session", .0.name())]
    Foreign(ReadGuard),
    /// The lock had been lost, or Redis did not reply until its lease had ended. You hold nothing.
    #[error(transparent)]
    Lost(Lost),
    /// Too few replicas acknowledged the writer ([`LockOptions::wait_replicas`](crate::LockOptions::wait_replicas)).
    /// You still read, without a gap.
    #[error(
        "\"{}\" was not upgraded: {acknowledged} of {wanted} replicas confirmed it", .guard.name()
    )]
    NotReplicated {
        /// The guard of the reader.
        guard: ReadGuard,
        /// How many replicas had to acknowledge it.
        wanted: u32,
        /// How many did.
        acknowledged: u64,
    },
    /// Redis was unreachable, or refused the call. You still read.
    #[error("\"{}\" was not upgraded: {source}", .guard.name())]
    Backend {
        /// The guard of the reader.
        guard: ReadGuard,
        /// The cause.
        source: BackendError,
    },
}

/// A writer did not become a reader.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum DowngradeError {
    /// The guard belongs to another lock or another session. It is unchanged.
    #[error("this hold of \"{}\" belongs to another lock or another session", .0.name())]
    Foreign(WriteGuard),
    /// The lock had been lost, or Redis did not reply until its lease had ended. You hold nothing.
    #[error(transparent)]
    Lost(Lost),
    /// Redis was unreachable, or refused the call. You still write.
    #[error("\"{}\" was not downgraded: {source}", .guard.name())]
    Backend {
        /// The guard of the writer.
        guard: WriteGuard,
        /// The cause.
        source: BackendError,
    },
}

impl From<ExchangeError<Read>> for UpgradeError {
    fn from(error: ExchangeError<Read>) -> Self {
        match error {
            ExchangeError::Refused(guard) => Self::Refused(guard),
            ExchangeError::Foreign(guard) => Self::Foreign(guard),
            ExchangeError::Lost(lost) => Self::Lost(lost),
            ExchangeError::Backend { guard, source } => Self::Backend { guard, source },
        }
    }
}

impl From<ExchangeError<Write>> for DowngradeError {
    fn from(error: ExchangeError<Write>) -> Self {
        match error {
            // The script never refuses a writer.
            ExchangeError::Refused(guard) => {
                Self::Backend { guard, source: BackendError::unexpected("a downgrade was refused") }
            }
            ExchangeError::Foreign(guard) => Self::Foreign(guard),
            ExchangeError::Lost(lost) => Self::Lost(lost),
            ExchangeError::Backend { guard, source } => Self::Backend { guard, source },
        }
    }
}

leasehold_runtime::debug_as_display!(UpgradeError, DowngradeError);
