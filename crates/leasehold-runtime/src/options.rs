//! Options of a lock.

use std::time::Duration;

use crate::config_error::ConfigError;

const MS: Duration = Duration::from_millis(1);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How a lock is held and waited for. Create the options once and use them for several locks.
///
/// Two defaults may surprise you: [`max_wait`](Self::max_wait) is 5 seconds, and [`hold_at_most`](Self::hold_at_most)
/// is 10 minutes.
///
/// ```
/// use std::time::Duration;
/// use leasehold_runtime::LockOptions;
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
    pub(crate) renewed: bool,
    pub(crate) hold_at_most: Duration,
    pub(crate) hold_at_least: Duration,
    /// `None`: without end.
    pub(crate) max_wait: Option<Duration>,
    pub(crate) max_waiters: Option<u32>,
    pub(crate) label: String,
    pub(crate) class: &'static str,
    pub(crate) replicas: Option<Replicas>,
    /// How long a fair lock waits for a waiter that is absent; zero if it does not.
    pub(crate) absence: Duration,
}

/// How many replicas have to confirm a grant, and how soon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Replicas {
    pub(crate) count: u32,
    pub(crate) within: Duration,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(30),
            renewed: true,
            hold_at_most: Duration::from_secs(600),
            hold_at_least: Duration::ZERO,
            max_wait: Some(Duration::from_secs(5)),
            max_waiters: None,
            label: String::new(),
            class: "default",
            replicas: None,
            absence: Duration::ZERO,
        }
    }
}

impl LockOptions {
    /// How long the server keeps the lock for a holder that has stopped renewing it. Default: 30 s. Allowed: whole
    /// milliseconds from 1 ms to 24 h, and at most [`hold_at_most`](Self::hold_at_most).
    ///
    /// The session renews the lock after each third of the lease. With a short lease, the lock of a crashed process is
    /// free sooner. With a long one, it survives longer outages and pauses.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self.renewed = true;
        self
    }

    /// A lease that is never renewed: the lock is free after this time, whatever happens. It replaces
    /// [`hold_at_most`](Self::hold_at_most). Use it for work of known length.
    ///
    /// It counts from when the caller gets the guard: if more than a tenth has passed by then, it begins again.
    pub fn fixed(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self.renewed = false;
        self
    }

    /// How long the lock can be held in all, from when the caller gets the guard. Default: 10 minutes, at most 7 days.
    ///
    /// After that it is no longer renewed, and its guard reports
    /// [`LostReason::HoldLimit`](crate::LostReason::HoldLimit). So a job that hangs cannot keep the lock forever.
    pub fn hold_at_most(mut self, most: Duration) -> Self {
        self.hold_at_most = most;
        self
    }

    /// How long the lock stays closed after the caller gets the guard, even if it is released earlier. Default: 0, at
    /// most [`hold_at_most`](Self::hold_at_most).
    ///
    /// This makes a short job run once although several machines start it at slightly different times. If the server's
    /// clock is set back meanwhile, the lock opens that much later. So it does if the release is slow to arrive.
    pub fn hold_at_least(mut self, least: Duration) -> Self {
        self.hold_at_least = least;
        self
    }

    /// How long `acquire` waits. Default: 5 s.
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

    /// How many callers may wait for the lock. Default: no limit.
    ///
    /// Further callers get [`AcquireError::Saturated`](crate::AcquireError::Saturated) at once, so load is shed instead
    /// of piling up.
    pub fn max_waiters(mut self, most: u32) -> Self {
        self.max_waiters = Some(most);
        self
    }

    /// A description for people who look at the lock, such as the name of the job. At most 128 bytes. It is stored in
    /// Redis.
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

    /// Hands out the guard only after `count` replicas have confirmed the grant. Default: 0.
    ///
    /// Redis replicates after it has replied. So a failover can forget a grant, and somebody else can acquire the lock
    /// while the first holder still works. Waiting for a majority of the replicas closes most of that gap, because
    /// Sentinel and Cluster promote the replica that has received most. It is no consensus: a master that is cut off
    /// still renews what it granted, unless its setting `min-replicas-to-write` prevents that. Only the fencing token
    /// protects your data in every case.
    ///
    /// The confirmation costs two further round trips and may take up to `within` (100 ms if it is `None`; allowed are
    /// 1 ms to half the lease), beyond `max_wait` if necessary. Locks acquired at the same time share it. If too few
    /// replicas confirm, the lock is released and the error is
    /// [`AcquireError::NotReplicated`](crate::AcquireError::NotReplicated). The Redis user needs the right to `wait`.
    /// Each combination of `count` and `within` keeps one more connection to each master open.
    pub fn wait_replicas(mut self, count: u32, within: impl Into<Option<Duration>>) -> Self {
        let within = within.into().unwrap_or(Duration::from_millis(100));
        self.replicas = (count > 0).then_some(Replicas { count, within });
        self
    }

    /// How long a hold can last without a renewal, even if it was extended.
    pub(crate) fn longest_lease(&self) -> Duration {
        if self.renewed { self.hold_at_most.min(DAY) } else { DAY }
    }

    /// Checks every bound, before anything is sent.
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        validate_lease(self.lease)?;
        let none = Duration::ZERO;
        let longest = self.longest_lease();
        let within = self.replicas.map_or(MS, |replicas| replicas.within);
        ConfigError::check([
            ("lease", self.lease, none..=longest, "at most hold_at_most"),
            ("hold_at_most", self.hold_at_most, none..=DAY * 7, "at most 7 days"),
            ("hold_at_least", self.hold_at_least, none..=self.hold_at_most, "at most hold_at_most"),
            ("wait_for_absent", self.absence, none..=self.lease, "at most the lease"),
            ("wait_replicas", within, MS..=MS.max(self.lease / 2), "1 ms to half the lease"),
        ])?;
        if self.label.len() > 128 {
            let given = format!("{} bytes", self.label.len());
            return Err(ConfigError::new("label", "at most 128 bytes", given));
        }
        Ok(())
    }
}

/// Redis refuses fractions of a millisecond, and 0 would delete the key.
pub(crate) fn validate_lease(lease: Duration) -> Result<(), ConfigError> {
    if lease < MS || lease > DAY || !lease.subsec_nanos().is_multiple_of(1_000_000) {
        let given = format!("{lease:?}");
        return Err(ConfigError::new("lease", "whole milliseconds from 1 ms to 24 h", given));
    }
    Ok(())
}

/// Milliseconds for the server, rounded up.
pub(crate) fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
