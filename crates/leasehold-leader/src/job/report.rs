//! What a job reports about its ticks.

use std::time::{Duration, SystemTime};

use humantime::format_rfc3339_seconds as utc;
use leasehold_lua::job::{self, Outcome};
use leasehold_runtime::{FencingToken, Name};

/// A time at which a job is due, and its run by this process.
#[derive(Debug, Clone)]
pub struct Tick {
    pub(super) at_ms: u64,
    pub(super) token: FencingToken,
    pub(super) is_repeat: bool,
}

impl Tick {
    /// When the job was due. The run may begin later.
    pub fn time(&self) -> SystemTime {
        time(self.at_ms)
    }

    /// A number larger than that of every earlier run. Store it with your data, and let the database reject smaller
    /// ones: see [`FencingToken`].
    pub fn fencing_token(&self) -> FencingToken {
        self.token
    }

    /// Whether a run of this tick may have begun before, and is not known to have ended.
    pub fn is_repeat(&self) -> bool {
        self.is_repeat
    }
}

/// The latest tick of a job that any process has begun. Its times are those of the server's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Run {
    /// When the job was due.
    pub tick: SystemTime,
    /// When the last attempt began.
    pub began: SystemTime,
    /// When it ended; `None` if it has not, was interrupted, or its end was not recorded.
    pub ended: Option<SystemTime>,
    /// How often the tick was begun.
    pub attempts: u32,
    /// How it has ended.
    pub outcome: Outcome,
}

impl Run {
    pub(super) fn of(run: job::Run) -> Self {
        let job::Run { tick_ms, attempts, outcome, began_ms, ended_ms } = run;
        let ended = (ended_ms > 0).then(|| time(ended_ms));
        Self { tick: time(tick_ms), began: time(began_ms), ended, attempts, outcome }
    }
}

/// A tick did not go as planned, but the job goes on. [`Job::on_error`](crate::Job::on_error) gets these; use
/// `downcast_ref` to tell them apart.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TickError {
    /// A run was interrupted, and this process begins the tick again.
    #[error("the run of \"{name}\" for {} was interrupted; this is attempt {attempt}", utc(*.tick))]
    Repeated {
        /// The job.
        name: Name,
        /// When it was due.
        tick: SystemTime,
        /// The number of the attempt that begins now, from 2.
        attempt: u32,
    },
    /// Ten runs of the tick were interrupted, so it is not begun again.
    #[error("the run of \"{name}\" for {} was interrupted ten times, and is given up", utc(*.tick))]
    GivenUp {
        /// The job.
        name: Name,
        /// When it was due.
        tick: SystemTime,
    },
    /// An old tick is skipped, because running it could repeat work. A process may have completed it without recording
    /// that, and the key that would show this has expired.
    #[error("the run of \"{name}\" for {} may not have been completed, but it is too late for another", utc(*.tick))]
    Forgotten {
        /// The job.
        name: Name,
        /// When it was due.
        tick: SystemTime,
    },
    /// A run was dropped at its [time limit](crate::Job::time_limit).
    #[error("the run of \"{name}\" for {} was stopped after {limit:?} (time_limit)", utc(*.tick))]
    TimedOut {
        /// The job.
        name: Name,
        /// When it was due.
        tick: SystemTime,
        /// The limit.
        limit: Duration,
    },
    /// The job's record has a run that is not due yet, so the server's clock is or was wrong. The record is ignored.
    #[error(
        "\"{name}\" has a run for {}, which is in the future and is ignored; check the clock of redis", utc(*.tick)
    )]
    FromTheFuture {
        /// The job.
        name: Name,
        /// When that run was due.
        tick: SystemTime,
    },
}

leasehold_runtime::debug_as_display!(TickError);

pub(super) fn time(ms: u64) -> SystemTime {
    /// The end of the year 9999. A later time in a damaged record could not be printed.
    const MAX_TIME_MS: u64 = 253_402_300_799_000;
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms.min(MAX_TIME_MS))
}
