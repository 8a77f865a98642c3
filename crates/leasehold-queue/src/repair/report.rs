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
        /// How many jobs it has handled so far. Only a success confirms that they are back.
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

/// A repair has not finished. Repeat it before you resume the queue.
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
    /// Running jobs do that if they become dead letters, so let them end.
    #[error(
        "the repair was interrupted by new dead letters, a failover, an eviction or another change; let running jobs end, and {REPEAT}"
    )]
    Interrupted,
    /// Redis was unreachable, or refused a call.
    #[error("{0}; {REPEAT}")]
    Backend(#[from] BackendError),
    /// The server has an `allkeys` policy, and so little room that the repair could make it evict the jobs. Nothing has
    /// changed.
    ///
    /// A damaged queue needs 4 MB. Each stored job adds 800 bytes, and eight times the length of the longest key in a
    /// sample. That is twice what a repair can take. Free memory counts as room, and so does all data
    /// other than the queue's jobs. The check is skipped if the server refuses `INFO` or `MEMORY USAGE`. Under
    /// `allkeys-random`, any eviction can hit the jobs, however much other data there is. The whole `repl-backlog-size`
    /// counts as used.
    #[error(
        "redis has so little room that a repair could evict all jobs, so nothing has changed; set maxmemory-policy to noeviction or raise maxmemory, and {REPEAT}"
    )]
    NoRoom,
    /// Jobs that the repair had found stranded were evicted or deleted before it ended. A repeat restores the rest of the
    /// queue, and may not report this loss again.
    #[error(
        "stranded jobs have vanished during the repair, by an eviction or a deletion; set maxmemory-policy to noeviction, and {REPEAT}"
    )]
    Vanished,
}

leasehold_runtime::debug_as_display!(RepairError);
