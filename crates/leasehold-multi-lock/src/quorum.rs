//! One lock at several independent servers.

use std::time::Duration;

use leasehold_runtime::engine::{Nodes, Quorum};
#[cfg(feature = "serde")]
use leasehold_runtime::serde_formats;
use leasehold_runtime::{AcquireError, ConfigError, LockOptions, Name, Session};

use crate::quorum_guard::QuorumGuard;

/// The default of [`QuorumOptions::retries`].
const DEFAULT_RETRIES: u32 = 5;

/// The default of [`QuorumOptions::node_timeout`].
const NODE_TIMEOUT: Duration = Duration::from_millis(50);

/// A lock that is held while a majority of several independent Redis servers agree (Redlock). By default,
/// [`acquire`](Self::acquire) gives up after five retries, which take about 1.5 seconds, and a lock that is held for 10
/// minutes is lost. Both can be changed with [`QuorumOptions`].
///
/// **You will rarely need it.** It survives the crash of a server, but costs at least three times as much as a mutex.
/// It does not help against paused processes, wrong clocks or servers that forget a lock. A mutex on one server, with a
/// database that checks its fencing token, is nearly always the better choice. Use a quorum lock if no shared database
/// can check a token, the lock has to survive the loss of any one machine, and a rare second holder does no harm.
///
/// # Guarantees
/// * At most one guard at a time reports that it holds the lock, because two majorities share a server.
/// * The lock works while less than half of the servers are down, frozen or cut off. Such a server delays an attempt by
///   up to one [node timeout](QuorumOptions::node_timeout), or by up to four until it has passed the lock's first check.
/// * A new guard has more than a tenth of its lease left.
/// * If a server loses the lock, it is asked again. Only when no majority is left, the lock is lost for good.
///
/// # Not guaranteed
/// The guarantees depend on these assumptions:
/// * The servers are independent: no replicas of each other, and each on its own machine.
/// * A holder reaches a server that has restarted without its data within 3 seconds. Otherwise that server may grant the
///   lock a second time, unless its sessions have a [quarantine](crate::SessionBuilder::quarantine).
/// * All clocks run at about the same rate.
/// * The process is not paused between looking at the guard and writing.
///
/// Nobody queues, so waiters are served in no particular order. A call that finds the lock busy tries again after
/// growing, random pauses.
///
/// Keep the servers equally near. A distant server slows every attempt, so it costs a busy lock more than a dead one.
///
/// If a server has stopped answering, the [shutdown](Session::shutdown) of its session can take all its time and fail, because
/// it can't take back a vote.
///
/// The metrics count the attempts at each server, so the lock's own timeout never counts as `timed_out`.
///
/// # Examples
/// Several machines start a nightly job, and one of them runs it. [`hold_at_least`](LockOptions::hold_at_least) keeps the
/// others from repeating it. That time must exceed the wait plus the spread of their start times, and stay below the
/// job's period. If the chosen machine crashes, the others still return `Ok`, so monitor the job's result.
///
/// A dropped guard is released in the background, so [shut the sessions down](Session::shutdown) before the process exits.
/// ```no_run
/// use std::time::Duration;
///
/// use leasehold::{AcquireError, LockOptions, QuorumLock, QuorumOptions, Session};
///
/// type Error = Box<dyn std::error::Error>;
///
/// /// Call it once in each process. Lazy sessions let the process start while a server is down.
/// fn connect() -> Result<Vec<Session>, Error> {
///     let urls = ["redis://lock-1/", "redis://lock-2/", "redis://lock-3/"];
///     urls.into_iter().map(|url| Ok(Session::builder(url)?.connect_lazy()?)).collect()
/// }
///
/// async fn nightly(sessions: &[Session]) -> Result<(), Error> {
///     let each = LockOptions::default().hold_at_least(Duration::from_secs(120));
///     // The default of 50 ms is too short for distant servers or a busy machine.
///     let options = QuorumOptions::default().each(each).node_timeout(Duration::from_millis(250));
///     let lock = QuorumLock::with_options(sessions, "nightly", options)?;
///     let guard = match lock.acquire_within(Duration::from_secs(20)).await {
///         Err(AcquireError::TimedOut { .. }) => return Ok(()), // another machine has the job
///         acquired => acquired?,
///     };
///     guard.while_held(clean_up()).await?;
///     Ok(())
/// }
/// # async fn clean_up() {}
/// ```
///
/// # Sources
/// * Redis documentation, "Distributed Locks with Redis",
///   <https://redis.io/docs/latest/develop/use/patterns/distributed-locks/>
/// * Martin Kleppmann, "How to do distributed locking" (2016),
///   <https://martin.kleppmann.com/2016/02/08/how-to-do-distributed-locking.html>
/// * Salvatore Sanfilippo, "Is Redlock safe?" (2016), <https://antirez.com/news/101>
#[derive(Debug, Clone)]
#[must_use]
pub struct QuorumLock {
    nodes: Nodes,
    options: QuorumOptions,
}

impl QuorumLock {
    /// Returns the lock with this name at the servers of these sessions, with default options. No round trip.
    ///
    /// Use the same servers in every process. An acquire fails if it notices that two sessions lead to the same one.
    /// Sessions that [poll](crate::Event::Polling) notice that by a key, `<prefix>lh1:mark:<id>`, which lasts an hour. So
    /// they miss two databases of one server, and a session that polls beside one that gets messages.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is empty or longer than 512 bytes, the number of sessions is even or below three, or
    /// a session is given twice.
    pub fn new(sessions: &[Session], name: impl Into<Name>) -> Result<Self, ConfigError> {
        Self::with_options(sessions, name, QuorumOptions::default())
    }

    /// Returns the lock with this name and these options. Otherwise the same as [`new`](Self::new).
    ///
    /// # Errors
    /// As [`new`](Self::new), and if an option is not valid.
    pub fn with_options(
        sessions: &[Session],
        name: impl Into<Name>,
        options: QuorumOptions,
    ) -> Result<Self, ConfigError> {
        let mut each = sessions.iter().fold(options.each.clone(), |each, it| it.fit(each));
        let lease = each.fit_lease_to(options.node_timeout.unwrap_or_default().saturating_mul(10));
        let timeout = options.node_timeout.unwrap_or(NODE_TIMEOUT.min(lease / 10));
        let nodes = Nodes::new(sessions, name.into(), each, timeout)?;
        Ok(Self { nodes, options })
    }

    /// Acquires the lock, trying until its retries are used up or [`QuorumOptions::max_wait`] is over: about 1.5 seconds
    /// by default.
    ///
    /// Each attempt takes one round trip, to all servers at the same time. [`QuorumOptions::retries`] limits the number
    /// of attempts.
    ///
    /// # Errors
    /// * [`TimedOut`](AcquireError::TimedOut): the lock was busy at the last attempt.
    /// * [`ValidityTooShort`](AcquireError::ValidityTooShort): the lock was granted too late. It was released again.
    /// * [`Closed`](AcquireError::Closed), [`Backend`](AcquireError::Backend): too many servers were unreachable, or
    ///   replied with an error.
    /// * [`Config`](AcquireError::Config): two sessions lead to the same server.
    ///
    /// # Cancel safety
    /// Dropping the future releases what was granted.
    pub async fn acquire(&self) -> Result<QuorumGuard, AcquireError> {
        self.try_for(self.options.max_wait, DEFAULT_RETRIES).await
    }

    /// Acquires the lock, trying until `wait` is over, unless you have set [`QuorumOptions::retries`]. Otherwise the same
    /// as [`acquire`](Self::acquire).
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire).
    pub async fn acquire_within(&self, wait: Duration) -> Result<QuorumGuard, AcquireError> {
        self.try_for(wait, u32::MAX).await
    }

    /// `retries` applies unless the options have a number of their own.
    async fn try_for(&self, wait: Duration, retries: u32) -> Result<QuorumGuard, AcquireError> {
        let retries = self.options.retries.unwrap_or(retries);
        Ok(QuorumGuard { quorum: Quorum::acquire(&self.nodes, wait, retries).await? })
    }

    /// Acquires the lock if a majority of the servers grants it at once. Returns `None` if too many of them are busy.
    /// One round trip.
    /// **Unlike in tokio, busy is `Ok(None)` and not an error**, so write `if let Some(guard) = ….await?`, never `if let Ok(…)`.
    ///
    /// Simultaneous callers can split the vote, so that **all of them get `None`**. To choose who runs a job, wait for the
    /// lock instead, as the example of [`QuorumLock`] does.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), except `TimedOut`.
    ///
    /// # Cancel safety
    /// Dropping the future releases what was granted.
    pub async fn try_acquire(&self) -> Result<Option<QuorumGuard>, AcquireError> {
        Ok(Quorum::try_acquire(&self.nodes).await?.map(|quorum| QuorumGuard { quorum }))
    }
}

/// How a quorum lock is held and acquired. Create the options once and use them for several locks.
///
/// With the feature `serde`, each option is a field of the same name, and durations are texts such as `30s`.
#[derive(Debug, Clone)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use]
pub struct QuorumOptions {
    each: LockOptions,
    #[cfg_attr(
        feature = "serde",
        serde(with = "serde_formats::optional", skip_serializing_if = "Option::is_none")
    )]
    node_timeout: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "serde_formats::duration"))]
    max_wait: Duration,
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    retries: Option<u32>,
}

impl Default for QuorumOptions {
    fn default() -> Self {
        Self {
            each: LockOptions::default(),
            node_timeout: None,
            max_wait: Duration::from_secs(5),
            retries: None,
        }
    }
}

impl QuorumOptions {
    /// How each server holds the lock: its lease, `hold_at_least`, `hold_at_most`, label and class. The options for
    /// waiters have no effect.
    pub fn each(mut self, options: LockOptions) -> Self {
        self.each = options;
        self
    }

    /// How long one server can take to reply. Default: 50 ms, or a tenth of the lease if that is shorter. Allowed: 1 ms
    /// to a tenth of the lease. The default lease grows with it.
    ///
    /// With a short timeout, a dead server costs little time. With a long one, a slow server still counts.
    ///
    /// **A new lock can wait four times as long for a silent server.** Before it asks a server for the lock, it
    /// checks that no other session leads to the same server, which may need a new connection. That check gets four
    /// node timeouts of its own. A `QuorumLock` and its clones repeat it only until it has succeeded.
    ///
    /// On servers with Pub/Sub, other new locks of these sessions share that check for a second, and give its time to
    /// their first vote. So if the timeout is too short, some acquires succeed, but their releases report errors.
    ///
    /// Once a session has noticed that its server is silent, an attempt waits for that server only if its vote decides the
    /// result. A deciding vote gets all its time, even after other servers have failed. So an acquire can report an outage up
    /// to four node timeouts after the first failure.
    pub fn node_timeout(mut self, timeout: Duration) -> Self {
        self.node_timeout = Some(timeout);
        self
    }

    /// How long [`acquire`](QuorumLock::acquire) tries. Default: 5 s.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.max_wait = wait;
        self
    }

    /// How often [`acquire`](QuorumLock::acquire) tries again. Default: 5 times, with pauses from 50 ms to 2 s.
    /// A number that you set also limits [`acquire_within`](QuorumLock::acquire_within).
    pub fn retries(mut self, retries: u32) -> Self {
        self.retries = Some(retries);
        self
    }
}
