//! The errors of a queue. None contains a payload, and users' text is escaped.

use std::time::Duration;

use leasehold_runtime::engine::in_quotes;
use leasehold_runtime::{AcquireError, BackendError, ConfigError, LostReason, Name};

/// A push has failed. Nothing has changed, except perhaps after [`Unknown`](Self::Unknown).
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum PushError {
    /// The key or the id is empty or too long. Nothing was sent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The payload is larger than 1 MiB, or than a key's share of the backlog. Nothing was sent.
    #[error(
        "a payload of {bytes} bytes is too large for the queue \"{queue}\", which takes at most {limit}"
    )]
    #[non_exhaustive]
    TooLarge {
        /// The queue.
        queue: Name,
        /// The size of the payload.
        bytes: u64,
        /// The largest size that this key and id could have.
        limit: u64,
    },
    /// The key has used its share of the backlog, or keeps failing while the queue is nearly full. Other keys may still
    /// have room.
    #[error("the key {key} of the queue \"{queue}\" is full ({})", why_full(*.is_failing), key = in_quotes(.key))]
    #[non_exhaustive]
    KeyFull {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
        /// The job would have made the queue more than 90% full. The queue then refuses jobs for a key that is blocked, or
        /// whose first job has used five attempts.
        is_failing: bool,
    },
    /// The queue has reached its [`max_backlog`](crate::QueueOptions::max_backlog).
    #[error("the queue \"{queue}\" is full (max_backlog)")]
    #[non_exhaustive]
    Full {
        /// The queue.
        queue: Name,
    },
    /// The queue can remember no more ids and recent pushes until some have expired, even if it has no jobs.
    #[error(
        "the queue \"{queue}\" remembers too many ids and recent pushes; shorten remember_ids, or raise max_backlog"
    )]
    #[non_exhaustive]
    TooManyIds {
        /// The queue.
        queue: Name,
    },
    /// A call got no reply, or [too few replicas](crate::QueueOptions::wait_replicas) have confirmed it. The job may have
    /// been added, or may still be.
    #[error(
        "a job may or may not have been added to the queue \"{queue}\": {}",
        .source.as_ref().map_or("one attempt got no reply, and the next found no room".into(), ToString::to_string)
    )]
    #[non_exhaustive]
    Unknown {
        /// The queue.
        queue: Name,
        /// The last error; `None` if one attempt got no reply, and the next found the queue or the key full.
        source: Option<BackendError>,
    },
    /// The session is shut down. Nothing was sent.
    #[error("no job was added to the queue \"{queue}\": the session is shut down")]
    #[non_exhaustive]
    Closed {
        /// The queue.
        queue: Name,
    },
    /// Redis refused the connection or the call, for example because it is out of memory. Or the push was not sent: the
    /// server [could lose the job](leasehold_runtime::BackendErrorKind::NotDurable), or the push gave up waiting behind others.
    #[error("no job was added to the queue \"{queue}\": {source}")]
    #[non_exhaustive]
    Backend {
        /// The queue.
        queue: Name,
        /// The cause.
        source: BackendError,
    },
}

fn why_full(is_failing: bool) -> &'static str {
    if is_failing {
        "its first job keeps failing, and the last tenth of max_backlog is reserved for other keys"
    } else {
        "a tenth of max_backlog"
    }
}

/// Something went wrong in a worker, which goes on. [`JobQueue::on_error`](crate::JobQueue::on_error) gets these.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// A job has failed, and will run again.
    #[error(
        "job {id} of the key {key} in \"{queue}\" failed, and is retried in {retry_in:?}: {error}", id = in_quotes(.id), key = in_quotes(.key), error = in_quotes(.error)
    )]
    #[non_exhaustive]
    Failed {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
        /// The job's id.
        id: String,
        /// The text of its error, as Redis stores it.
        error: String,
        /// The time until its next run.
        retry_in: Duration,
    },
    /// A job has failed permanently. No job of its key runs until an operator retries or deletes it.
    #[error(
        "the key {key} in \"{queue}\" is blocked until its job {id} is retried or deleted: {error}", key = in_quotes(.key), id = in_quotes(.id), error = in_quotes(.error)
    )]
    #[non_exhaustive]
    Blocked {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
        /// The job's id.
        id: String,
        /// The text of its error, as Redis stores it.
        error: String,
    },
    /// A job has failed permanently, and has become a dead letter. The next job of its key runs.
    #[error("job {id} of the key {key} in \"{queue}\" has become a dead letter: {error}", id = in_quotes(.id), key = in_quotes(.key), error = in_quotes(.error))]
    #[non_exhaustive]
    Dead {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
        /// The job's id.
        id: String,
        /// The text of its error, as Redis stores it.
        error: String,
    },
    /// Redis has lost jobs, usually by an eviction. The worker has skipped them.
    #[error(
        "redis has lost at least {count} jobs of the queue \"{queue}\"; check its maxmemory-policy"
    )]
    #[non_exhaustive]
    Missing {
        /// The queue.
        queue: Name,
        /// How many it has lost at least.
        count: u64,
    },
    /// A job has lost its lock. It will run again.
    #[error(
        "job {id} of the key {key} in \"{queue}\" was cancelled, because it lost its lock: {reason}", id = in_quotes(.id), key = in_quotes(.key)
    )]
    #[non_exhaustive]
    Lost {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
        /// The job's id.
        id: String,
        /// Why the lock was lost.
        reason: LostReason,
    },
    /// The lock of a key could not be acquired. A worker tries again soon.
    #[error("a job could not start: {source}")]
    #[non_exhaustive]
    Acquire {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
        /// The cause.
        source: AcquireError,
    },
    /// Redis was unreachable, or refused a call. The worker tries again after a backoff.
    #[error("a worker of the queue \"{queue}\" tries again: {source}")]
    #[non_exhaustive]
    Backend {
        /// The queue.
        queue: Name,
        /// The cause.
        source: BackendError,
    },
    /// A job has become a [suspect](crate::StoredJob::is_suspect). One worker reports this, once.
    #[error(
        "job {id} of the key {key} in \"{queue}\" is a suspect, because its worker has crashed twice; each session runs one suspect at a time, unless they are released", id = in_quotes(.id), key = in_quotes(.key)
    )]
    #[non_exhaustive]
    Suspect {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
        /// The job's id.
        id: String,
    },
    /// A job was put back, because the [replicas](crate::QueueOptions::wait_replicas) have not confirmed its start. It uses
    /// no attempt. A worker reports this at most once a second.
    #[error(
        "a job of the key {key} in \"{queue}\" could not start, because it is not replicated: {source}", key = in_quotes(.key)
    )]
    #[non_exhaustive]
    NotReplicated {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
        /// The cause.
        source: BackendError,
    },
    /// The lock of a key was gone right after the worker had acquired it, so no job has started. A full server that evicts
    /// keys can do that to every job. A failover or an overload can do it to a few. A worker reports this at most once a second.
    #[error(
        "a job of the key {key} in \"{queue}\" could not start, because its lock was lost at once; unless there was a failover or an overload, redis has probably evicted it, so set maxmemory-policy to noeviction", key = in_quotes(.key)
    )]
    #[non_exhaustive]
    LostBeforeStart {
        /// The queue.
        queue: Name,
        /// The job's key.
        key: String,
    },
}

impl WorkError {
    #[cfg(feature = "tracing")]
    pub(crate) fn needs_operator(&self) -> bool {
        !matches!(
            self,
            Self::Failed { .. } | Self::Lost { .. } | Self::Acquire { .. } | Self::Backend { .. }
        )
    }
}

/// [`JobQueue::pause`](crate::JobQueue::pause) failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum PauseError {
    /// The duration is not 1 ms to 7 days. Nothing was sent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Redis was unreachable, or refused the call. The queue may be paused. You can repeat the call.
    #[error("pausing the queue failed: {0}")]
    Backend(#[from] BackendError),
}

leasehold_runtime::debug_as_display!(PushError, WorkError, PauseError);
