//! The options of a lock, their defaults and their validation.
//!
//! Some options constrain each other: a renewed lease can't exceed `hold_at_most`, for example. [`Given`] records which
//! of them the user has set, and their setters recompute the remaining defaults to fit.

use std::time::Duration;

use crate::config_error::ConfigError;

const MS: Duration = Duration::from_millis(1);
const DAY: Duration = Duration::from_hours(24);

const DEFAULT_LEASE: Duration = Duration::from_secs(30);
const DEFAULT_HOLD_AT_MOST: Duration = Duration::from_mins(10);
const DEFAULT_REPLICA_TIMEOUT: Duration = Duration::from_secs(2);

/// How a lock is held and waited for. Create the options once and use them for several locks.
///
/// Two defaults may surprise you: [`max_wait`](Self::max_wait) is 5 seconds, and a guard is told to stop after
/// 10 minutes, unless you set [`hold_at_most`](Self::hold_at_most).
///
/// Defaults give way to the options that you set. With `hold_at_most` of 5 seconds, the lease is 5 seconds too, and with
/// a `lease` of an hour, so is `hold_at_most`. Only two options that you have both set can contradict each other.
///
/// With the feature `serde`, options can be read from a configuration file: see `Deserialize` below.
///
/// ```
/// use std::time::Duration;
/// use leasehold::LockOptions;
///
/// let nightly = LockOptions::default()
///     .lease(Duration::from_secs(10))
///     .hold_at_most(Duration::from_secs(3600))
///     .max_wait(Duration::from_secs(30))
///     .label("nightly invoices")
///     .class("batch");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct LockOptions {
    pub(crate) lease: Duration,
    /// Whether the watchdog renews the lease; `false` for a fixed lease.
    pub(crate) renewed: bool,
    /// `None` means no limit.
    pub(crate) hold_at_most: Option<Duration>,
    pub(crate) hold_at_least: Duration,
    /// `None` means no limit.
    pub(crate) max_wait: Option<Duration>,
    pub(crate) max_waiters: Option<u32>,
    pub(crate) label: String,
    pub(crate) class: &'static str,
    pub(crate) replicas: Option<Replicas>,
    /// `wait_for_absent`: how long a fair lock waits for a disconnected waiter; zero if it skips such waiters.
    pub(crate) absence: Duration,
    /// How long the session keeps a fair lock's grant for a waiter that has not collected it.
    pub(crate) keep_turn: Option<Duration>,
    pub(crate) given: Given,
}

/// Records which of the interdependent options the user has set. The others are defaults, which adapt to those.
#[derive(Debug, Clone, Copy, Default, Eq)]
pub(crate) struct Given {
    pub(crate) lease: bool,
    pub(crate) hold_at_most: bool,
    pub(crate) replicas_within: bool,
    /// The upper bound for leases, if the session has a quarantine.
    pub(crate) ceiling: Option<Duration>,
}

/// Equal values act alike, whether they were set or are defaults. The exception is `hold_at_most`.
impl PartialEq for Given {
    fn eq(&self, other: &Self) -> bool {
        self.hold_at_most == other.hold_at_most
    }
}

/// How many replicas have to acknowledge a grant, and how soon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Replicas {
    pub(crate) count: u32,
    pub(crate) within: Duration,
}

/// The two numbers of [`SessionBuilder::quarantine`](crate::SessionBuilder::quarantine).
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quarantine {
    pub(crate) servers: u32,
    pub(crate) lease: Duration,
}

impl Quarantine {
    /// How many replicas form a majority together with their master.
    pub(crate) fn replicas(self) -> u32 {
        self.servers / 2
    }
}

impl Default for LockOptions {
    fn default() -> Self {
        Self {
            lease: DEFAULT_LEASE,
            renewed: true,
            hold_at_most: Some(DEFAULT_HOLD_AT_MOST),
            hold_at_least: Duration::ZERO,
            max_wait: Some(Duration::from_secs(5)),
            max_waiters: None,
            label: String::new(),
            class: "default",
            replicas: None,
            absence: Duration::ZERO,
            keep_turn: None,
            given: Given::default(),
        }
    }
}

impl LockOptions {
    /// How long the server keeps the lock for a holder that has stopped renewing it. Default: 30 s. Allowed: 1 ms
    /// to 24 h, and at most [`hold_at_most`](Self::hold_at_most). The server rounds it up to whole milliseconds; the guard
    /// does not.
    ///
    /// The session renews the lock after each third of the lease. With a short lease, the lock of a crashed process is
    /// free sooner. With a long one, it survives longer outages and pauses. A lease doesn't lift `hold_at_most`, so set
    /// that too if the work may outlast a long lease.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self.given.lease = true;
        self.renewed = true;
        self.with_fitting_defaults()
    }

    /// A lease that the session does not renew, so the hold ends after this time. It replaces
    /// [`hold_at_most`](Self::hold_at_most). Use it for work of known length.
    ///
    /// The lock stays taken for longer if you [`extend`](crate::Guard::extend) the hold, if a lock with other options
    /// adopts it, or if [`hold_at_least`](Self::hold_at_least) is longer.
    ///
    /// The lease counts from when the caller gets the guard: if more than a tenth has passed by then, it begins again.
    pub fn fixed(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self.given.lease = true;
        self.renewed = false;
        self.with_fitting_defaults()
    }

    /// How long the lock can be held in all, from when the caller gets the guard. At most 7 days.
    ///
    /// After that the lock is free, even if your work goes on, and its guard reports
    /// [`LostReason::HoldLimit`](crate::LostReason::HoldLimit). So a job that hangs cannot keep the lock forever.
    ///
    /// Without this option, the guard is only [told to stop](crate::Guard#told-to-stop) after 10 minutes. That cancels work in
    /// `while_held`, while other work keeps its lock. [`hold_forever`](Self::hold_forever) removes that limit too.
    pub fn hold_at_most(mut self, most: Duration) -> Self {
        self.hold_at_most = Some(most);
        self.given.hold_at_most = true;
        self.with_fitting_defaults()
    }

    /// Removes the limit of [`hold_at_most`](Self::hold_at_most): the session renews the lock for as long as its guard
    /// exists. Use it for something that a process keeps all its life, such as a signing key.
    ///
    /// The lock of a crashed process is still free after its [`lease`](Self::lease), but a task that hangs keeps it. The
    /// lock can still be lost, so watch [`Guard::lost`](crate::Guard::lost). A [`fixed`](Self::fixed) lease ends as usual.
    pub fn hold_forever(mut self) -> Self {
        self.hold_at_most = None;
        self.given.hold_at_most = true;
        self.with_fitting_defaults()
    }

    /// How long the lock stays closed after the caller gets the guard, even if it is released earlier. Default: 0, at
    /// most 7 days and at most [`hold_at_most`](Self::hold_at_most).
    ///
    /// This makes a short job run once although several machines start it at slightly different times. If the server's
    /// clock is set back meanwhile, or the release is slow to arrive, the lock opens that much later.
    ///
    /// The lock also stays closed if its holder crashes. If this time is longer than the lease, the session extends the
    /// hold in Redis with a background renewal as soon as you have the guard. A crash or a
    /// [`detach`](crate::Guard::detach) before that renewal still opens the lock after one lease. A lock that was handed over
    /// starts with the [`grant_lease`](crate::SessionBuilder::grant_lease), so that counts as its lease here.
    ///
    /// If an [owner](crate::Owner) re-enters the lock, give both guards the same options. Otherwise the lock can open early.
    pub fn hold_at_least(mut self, least: Duration) -> Self {
        self.hold_at_least = least;
        self.with_fitting_defaults()
    }

    /// How long `acquire` waits. Default: 5 s.
    ///
    /// # Under overload
    /// When waiters begin to give up, the session *throttles* them: it keeps only a few places in the queue in Redis, and
    /// the other waiters wait inside the process. Waiters with different values of this option can share those places.
    /// Renewals and releases are not throttled.
    ///
    /// * Throughput dips at first, because the session reacts only when waiters give up. After the peak, it takes a few
    ///   times `max_wait` to return to normal.
    /// * The order between processes is looser, because a throttled waiter joins the queue in Redis late. A process with
    ///   twice the requests doesn't necessarily get twice the grants.
    /// * Callers with a long wait don't starve. Prefer this option to wrapping the call in a `timeout`: the session can't
    ///   see that timeout, and takes longer to tell long waits from short ones.
    /// * Other locks suffer too. Beside a heavy overload, even acquiring a free mutex can fail with a wait of 200 ms.
    /// * Replies can come so late that callers fail as if Redis were unreachable, even with only four sessions.
    /// * Give each request its own task, as axum does, instead of running thousands of acquires in one `join_all`. The
    ///   calls of one task keep their order, so the first release would wait behind all of those acquires.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.max_wait = Some(wait);
        self
    }

    /// Lets `acquire` wait without a limit. A limit is nearly always better, because callers that have given up should
    /// not stay in the queue.
    pub fn wait_forever(mut self) -> Self {
        self.max_wait = None;
        self
    }

    /// How many callers of all processes may wait in the lock's queue in Redis. Default: no limit.
    ///
    /// Further callers get [`AcquireError::Saturated`](crate::AcquireError::Saturated) at once, so load is shed instead
    /// of piling up. While Redis itself is saturated, that answer can take up to 250 ms longer.
    ///
    /// # When to set it
    /// * **Set it if each waiter needs its own place in Redis.** That applies to a fair lock, to `by`, `with_position`
    ///   and `enqueue`, and to a different [`label`](Self::label) for each request. Without a bound, an overload of
    ///   such waiters can keep Redis too busy to serve them.
    /// * For other waiters it is optional, because an overloaded session keeps most of them in the process. **Leave it
    ///   out if dozens of processes or more share the lock**: their refusals can saturate Redis.
    ///
    /// The guide's page *Overload and hot keys* compares the cases.
    ///
    /// # What refusals cost
    /// With dozens of processes, nearly every refusal is a script call, and all locks on a server share its one core. A refusal
    /// costs most while others wait. So watch the server's CPU time if you refuse thousands of callers a second.
    pub fn max_waiters(mut self, most: u32) -> Self {
        self.max_waiters = Some(most);
        self
    }

    /// A description for people who look at the lock, such as the name of the job. At most 128 bytes. It is stored in
    /// Redis.
    ///
    /// **If each request has its own label, also set [`max_waiters`](Self::max_waiters).** Waiters with different labels
    /// can't share a place in the queue, so without a bound, an overload can keep Redis too busy to serve them.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    /// The value of the label `class` in the metrics of this lock. Default: `"default"`. It has an effect only with the
    /// feature `metrics`.
    ///
    /// A class stands for many locks that do the same job, such as `"checkout"` for `order:1`, `order:2` and so on. Use
    /// few classes, because each one adds time series to your monitoring. To describe one particular lock, use
    /// [`label`](Self::label), which never becomes a metric.
    pub fn class(mut self, class: &'static str) -> Self {
        self.class = class;
        self
    }

    /// Hands out the guard only after `count` replicas have acknowledged the grant. Default: 0.
    ///
    /// Redis replicates after it has replied. So a failover can forget a grant, and somebody else can acquire the lock
    /// if the first holder is cut off from the new master. Waiting for replicas closes most of that gap, because Sentinel and Cluster usually
    /// promote the replica that has received most. It is no consensus. Unless you wait for all replicas, a replaced master can
    /// go on granting while some of them still follow it. And a master that is cut off
    /// still renews what it granted, unless its setting `min-replicas-to-write` prevents that. So let your database check
    /// the fencing token. To rule out a second holder after a failover, use a
    /// [`quarantine`](crate::SessionBuilder::quarantine) instead.
    ///
    /// Redis counts connections, not servers. With a `count` of 2 or more, a replica that reconnects during the wait can be
    /// counted twice, so fewer servers may have the grant.
    ///
    /// Waiting for the replicas costs two further round trips and may take up to `within` (2 s if it is `None`; allowed are
    /// 1 ms to half the lease), beyond `max_wait` if necessary. Locks acquired at the same time share the wait. If too
    /// few replicas acknowledge the grant, the lock is released and the error is
    /// [`AcquireError::NotReplicated`](crate::AcquireError::NotReplicated). The Redis user needs `+info +wait`.
    /// Each combination of `count` and `within` keeps one more connection to each master open.
    pub fn wait_replicas(mut self, count: u32, within: impl Into<Option<Duration>>) -> Self {
        let within = within.into();
        self.given.replicas_within = within.is_some();
        self.replicas = (count > 0).then_some(Replicas { count, within: within.unwrap_or(MS) });
        self.with_fitting_defaults()
    }

    /// For a role or a periodic job, which has no use for that limit: fails if `hold_at_most` was set.
    #[doc(hidden)]
    pub fn check_without_limit(&self, expected: &'static str) -> Result<(), ConfigError> {
        let given = self.hold_at_most.filter(|_| self.given.hold_at_most);
        given.map_or(Ok(()), |most| {
            Err(ConfigError::new("hold_at_most", expected, format!("{most:?}")))
        })
    }

    /// For a quorum lock: the lease, after a default one was raised to `least`.
    #[doc(hidden)]
    pub fn fit_lease_to(&mut self, least: Duration) -> Duration {
        if !self.given.lease && self.lease < least {
            let most = if self.given.hold_at_most { self.longest_lease() } else { DAY };
            *self = self.clone().lease(least.min(most).max(MS));
        }
        self.lease
    }

    /// Recomputes each unset option: its default, adjusted just enough to agree with the options that the user has set.
    pub(crate) fn with_fitting_defaults(mut self) -> Self {
        let Given { lease, hold_at_most, replicas_within, ceiling } = self.given;
        if !lease {
            let for_replicas = self.replicas.filter(|_| replicas_within).map(|it| it.within);
            let least = self.absence.max(for_replicas.unwrap_or_default().saturating_mul(2));
            let most = if hold_at_most { self.longest_hold().clamp(MS, DAY) } else { DAY };
            self.lease = DEFAULT_LEASE.max(least).min(most).min(ceiling.unwrap_or(DAY));
        }
        if !hold_at_most {
            self.hold_at_most =
                Some(DEFAULT_HOLD_AT_MOST.max(self.lease).max(self.hold_at_least).min(DAY * 7));
        }
        if let Some(replicas) = self.replicas.as_mut().filter(|_| !replicas_within) {
            replicas.within = (self.lease / 2).clamp(MS, DEFAULT_REPLICA_TIMEOUT);
        }
        self
    }

    /// How long a hold can last with renewals.
    pub(crate) fn longest_hold(&self) -> Duration {
        self.hold_at_most.unwrap_or(Duration::MAX)
    }

    /// How long a hold can last without a renewal, even if it was extended.
    pub(crate) fn longest_lease(&self) -> Duration {
        if self.renewed && self.given.hold_at_most { self.longest_hold().min(DAY) } else { DAY }
    }

    /// Checks every bound, before anything is sent.
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        validate_lease(self.lease, self.given.ceiling)?;
        let none = Duration::ZERO;
        let shortest = if self.renewed { MS } else { none };
        let longest = self.longest_lease();
        let within = self.replicas.map_or(MS, |replicas| replicas.within);
        ConfigError::check([
            ("hold_at_most", self.hold_at_most.unwrap_or(MS), shortest..=DAY * 7, "1 ms to 7 days"),
            ("lease", self.lease, none..=longest, "at most `hold_at_most`"),
            ("hold_at_least", self.hold_at_least, none..=DAY * 7, "at most 7 days"),
            (
                "hold_at_least",
                self.hold_at_least,
                none..=self.longest_hold(),
                "at most `hold_at_most`",
            ),
            ("wait_for_absent", self.absence, none..=self.lease, "at most the `lease`"),
            ("keep_turn", self.keep_turn.unwrap_or_default(), none..=DAY, "at most 24 h"),
            ("wait_replicas", within, MS..=MS.max(self.lease / 2), "1 ms to half the `lease`"),
        ])?;
        if self.label.len() > 128 {
            let given = format!("{} bytes", self.label.len());
            return Err(ConfigError::new("label", "at most 128 bytes", given));
        }
        Ok(())
    }
}

/// Checks the bounds of a lease. A lease of 0 would delete the key. `ceiling` is the longest lease of a quarantine.
pub(crate) fn validate_lease(
    lease: Duration,
    ceiling: Option<Duration>,
) -> Result<(), ConfigError> {
    ConfigError::check([
        ("lease", lease, MS..=DAY, "1 ms to 24 h"),
        (
            "lease",
            lease,
            MS..=ceiling.unwrap_or(DAY),
            "at most the longest lease of the `quarantine`",
        ),
    ])
}

/// Converts to milliseconds for a script. I2: rounds up, so that a lease never ends in Redis before it ends locally.
pub(crate) fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
