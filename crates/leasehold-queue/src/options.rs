//! The options of a queue, their defaults and their validation.

#[cfg(feature = "serde")]
mod file;

use std::time::Duration;

use leasehold_runtime::engine::job_queue::ReplicaChoice;
use leasehold_runtime::{ConfigError, LockOptions};

use crate::backoff::Backoff;

const MS: Duration = Duration::from_millis(1);
const DEFAULT_REPLICA_TIMEOUT: Duration = Duration::from_secs(2);
const WEEK: Duration = Duration::from_hours(7 * 24);

/// The options of a [`JobQueue`](crate::JobQueue). Redis does not store them, so give all processes the same.
///
/// With the feature `serde`, they can come from a file. Their `Deserialize` shows its format.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct QueueOptions {
    pub(crate) attempts: u32,
    pub(crate) backoff: Backoff,
    pub(crate) time_limit: Duration,
    pub(crate) has_dead_letters: bool,
    pub(crate) remember_ids: Duration,
    pub(crate) max_backlog: u64,
    lease: Option<Duration>,
    wait_replicas: Option<Replicas>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Replicas {
    count: u32,
    within: Option<Duration>,
}

impl Default for QueueOptions {
    fn default() -> Self {
        Self {
            attempts: 30,
            backoff: Backoff { first: Duration::from_secs(1), max: Duration::from_secs(60) },
            time_limit: Duration::from_mins(10),
            has_dead_letters: false,
            remember_ids: Duration::from_hours(1),
            max_backlog: 256_000_000,
            lease: None,
            wait_replicas: None,
        }
    }
}

impl QueueOptions {
    /// How often a job that keeps failing is run, at least once. The default is 30, which with the default backoff takes
    /// 18 to 24 minutes.
    pub fn attempts(self, attempts: u32) -> Self {
        Self { attempts, ..self }
    }

    /// The delay before a retry doubles from `first` up to `max`, each 1 ms to 7 days. Up to a quarter is taken off at
    /// random. The defaults are 1 second and 1 minute.
    pub fn backoff(self, first: Duration, max: Duration) -> Self {
        Self { backoff: Backoff { first, max }, ..self }
    }

    /// How long one run of a job may take, 1 ms to 7 days. The default is 10 minutes.
    ///
    /// After that, the handler's future is dropped, and the job uses an attempt. Its lock stays held until its
    /// [`Delivery`](crate::Delivery) is dropped.
    pub fn time_limit(self, time_limit: Duration) -> Self {
        Self { time_limit, ..self }
    }

    /// Sets a job aside after a permanent failure, instead of blocking its key. Later jobs then overtake it.
    ///
    /// Dead letters stay until an operator retries or deletes them. They may take a tenth of
    /// [`max_backlog`](Self::max_backlog), in addition to it. Beyond that, a permanent failure blocks its key after all.
    pub fn dead_letters(self) -> Self {
        Self { has_dead_letters: true, ..self }
    }

    /// For how long after its first push [`push_once`](crate::JobQueue::push_once) skips an id, 1 ms to 7 days. The default is
    /// 1 hour.
    pub fn remember_ids(self, remember_ids: Duration) -> Self {
        Self { remember_ids, ..self }
    }

    /// How many bytes of jobs the queue accepts, at least 10,000. One key may have a tenth of them. The default is 256 MB.
    /// Once the queue is 90% full, it refuses jobs for keys that are blocked, or whose first job has used five attempts. That
    /// doesn't affect keys that are throttled with [`retry_after`](crate::Failure::retry_after), or that you have just retried.
    ///
    /// A job counts with its key, id and payload, plus 128 bytes. Redis needs more memory than that, above all for keys with
    /// a single job.
    ///
    /// The queue also remembers each id, and each push for a minute. It has room for 2 million of these, or for one per
    /// 128 bytes of this limit if that is more.
    pub fn max_backlog(self, bytes: u64) -> Self {
        Self { max_backlog: bytes, ..self }
    }

    /// The [lease](LockOptions::lease) of a key's lock, 1 ms to 24 hours. The default is 30 seconds.
    ///
    /// A crashed worker holds up its keys for up to a lease and a third. A running job survives an outage of nearly two
    /// thirds of the lease.
    pub fn lease(self, lease: Duration) -> Self {
        Self { lease: Some(lease), ..self }
    }

    /// Makes each push and the start of each job wait until `count` replicas have caught up with the master.
    ///
    /// By default, they wait for one replica if the master has any, and stop waiting 10 s after a sole replica has gone. With
    /// a `count`, they always wait, and the server needs no append-only file. With 0, they never do.
    ///
    /// A failover then loses no job whose push has succeeded, and starts no job again after a later one of its key. That
    /// needs a new master that was among the confirming replicas and has kept its data. So wait for all replicas if a replaced
    /// master can live on beside some of them. With a `count` above 1, a replica that reconnects during the wait can be
    /// counted twice. Migrations of hash slots and operators' calls are not covered, and a run at an isolated master can
    /// still overlap later jobs.
    ///
    /// The replicas have `within` to answer: 1 ms to half the lease, or 2 s if it is `None`. While too few do, pushes
    /// fail with [`Unknown`](crate::PushError::Unknown), although their jobs are usually stored. Running jobs finish, and
    /// others wait without using an attempt. A worker that is killed meanwhile can leave a crash counted against jobs that
    /// never started. If a master is cut off, its busy keys wait for one lease, and a crash is counted against their jobs too.
    ///
    /// The Redis user needs `+info +wait`. Each combination of `count` and `within` keeps one more connection to each master open.
    pub fn wait_replicas(self, count: u32, within: impl Into<Option<Duration>>) -> Self {
        let within = within.into().filter(|_| count > 0);
        Self { wait_replicas: Some(Replicas { count, within }), ..self }
    }

    /// The options of the workers' locks.
    pub(crate) fn lock(&self) -> LockOptions {
        let options = LockOptions::default().hold_forever().class("job_queue");
        match self.lease {
            Some(lease) => options.lease(lease),
            None => options,
        }
    }

    /// How many replicas to wait for, and how long, if the locks have this lease.
    pub(crate) fn replicas(&self, lease: Duration) -> Result<ReplicaChoice, ConfigError> {
        let count = self.wait_replicas.map(|it| it.count);
        let within = self.wait_replicas.and_then(|it| it.within);
        let longest = MS.max(lease / 2);
        let within = within.unwrap_or(DEFAULT_REPLICA_TIMEOUT.min(longest));
        if !(MS..=longest).contains(&within) {
            return Err(ConfigError::new(
                "wait_replicas",
                "1 ms to half the `lease`",
                format!("{within:?}"),
            ));
        }
        Ok(ReplicaChoice { count, within })
    }

    /// The limit of the dead letters, in bytes.
    pub(crate) fn dead_bytes(&self) -> u64 {
        if self.has_dead_letters { self.max_backlog / 10 } else { 0 }
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let Backoff { first, max } = self.backoff;
        check_duration("backoff", first)?;
        check_duration("backoff", max)?;
        check_duration("time_limit", self.time_limit)?;
        check_duration("remember_ids", self.remember_ids)?;
        if first > max {
            return Err(ConfigError::new(
                "backoff",
                "a delay and its maximum",
                format!("{first:?} and {max:?}"),
            ));
        }
        if self.attempts == 0 {
            return Err(ConfigError::new("attempts", "at least 1", 0));
        }
        if self.max_backlog < 10_000 {
            return Err(ConfigError::new("max_backlog", "at least 10,000 bytes", self.max_backlog));
        }
        Ok(())
    }
}

pub(crate) fn check_duration(setting: &'static str, given: Duration) -> Result<(), ConfigError> {
    if (MS..=WEEK).contains(&given) {
        return Ok(());
    }
    Err(ConfigError::new(setting, "1 ms to 7 days", format!("{given:?}")))
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
