//! What a repair reports.

use leasehold_runtime::{AcquireError, BackendError};

/// What [`JobQueue::repair`](crate::JobQueue::repair) reports as it goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RepairEvent<'a> {
    /// It has made another call.
    #[non_exhaustive]
    Progress {
        /// How many jobs and index entries it has read so far. It reads most of them twice.
        checked: u64,
        /// How many jobs it has brought back so far.
        restored: u64,
    },
    /// It has moved the first job, so the pause now lasts for seven days.
    PauseExtended,
    /// It waits for the running job of this key, because older jobs go in front of that job.
    Waiting(&'a str),
    /// It unblocks this key, because older jobs go in front of the failed job, or that job is lost.
    Unblocked(&'a str),
    /// It has skipped this many jobs whose payloads are lost.
    Lost(u64),
}

const REPEAT: &str = "repeat the repair before you resume the queue";

/// A repair has not finished. **Repeat it before you resume the queue.**
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// The queue is not paused, or its pause has ended meanwhile.
    #[error("the queue is not paused, or redis has evicted its pause; pause it, and {REPEAT}")]
    NotPaused,
    /// Another repair of this queue is running, or was killed less than a lease ago. Nothing has changed.
    #[error(
        "another repair of this queue is running, or was killed less than a lease ago; unless that one succeeds, {REPEAT}"
    )]
    Busy,
    /// The lock of the repair could not be acquired. Nothing has changed.
    #[error("the repair could not begin: {0}")]
    Acquire(#[from] AcquireError),
    /// The Redis user may not use a command that the repair needs. Nothing has changed.
    #[error("the repair needs the permission +{command}; nothing has changed")]
    #[non_exhaustive]
    NoPermission {
        /// The command, as an ACL rule names it.
        command: String,
    },
    /// The repair has waited a minute for running jobs, and this key's has not ended.
    #[error("a job of the key {key:?} is still running; let it end, and {REPEAT}")]
    #[non_exhaustive]
    StillRunning {
        /// The job's key.
        key: String,
    },
    /// The repair has lost its lock or some of its writes, or something other than a push keeps changing the queue.
    #[error("a failover, an eviction or another change has interrupted the repair; {REPEAT}")]
    Interrupted,
    /// Redis was unreachable, or refused a call.
    #[error("{0}; {REPEAT}")]
    Backend(#[from] BackendError),
}

leasehold_runtime::debug_as_display!(RepairError);
