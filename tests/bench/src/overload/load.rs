//! What a process is asked to offer, and what it reports.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::table::readable;

#[derive(Debug, Serialize, Deserialize)]
pub struct Load {
    pub subject: Subject,
    pub limiter: Limiter,
    /// Requests per second.
    pub rate: u32,
    pub setting: Setting,
    /// How long requests arrive.
    pub window: Duration,
    pub url: String,
}

/// What the requests compete for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// 20 permits, for requests of 20 ms.
    Semaphore,
    /// One lock, for requests of 20 ms.
    Mutex,
    /// 1,000 semaphores with one permit each, for requests of 500 ms.
    Tenants,
    /// This many locks with one holder each. Each request picks one at random, and takes 250 to 750 ms.
    BusyNames(LockKind, u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockKind {
    Mutex,
    FairLock,
    /// The write side of a read-write lock.
    Writer,
    Semaphore,
}

/// Where the requests come from, and how they differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setting {
    /// One session.
    Near,
    /// Four sessions, and each round trip takes 1 ms longer.
    Distant,
    /// This many sessions.
    Fleet(usize),
    /// One session, and each request has its own `max_wait`, as if it were computed from a deadline.
    Deadlines,
    /// One session, and each request has its own label.
    Labels,
}

/// What enforces the limit. A request waits for at most 200 ms, except with `Defaults`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limiter {
    Tokio,
    /// leasehold without any option, so a request waits for up to 5 s.
    Defaults,
    /// leasehold with `max_wait`.
    MaxWait,
    /// The caller drops the future when its time is up, as an outer timeout does.
    Dropped,
    /// `max_wait` and `max_waiters(50)`.
    MaxWaiters,
    /// The same, with `fail_open_after`.
    FailOpen,
    /// `max_wait` and `fail_open_after`, without `max_waiters`.
    FailOpenUnbounded,
    /// It only tries, with a `max_wait` of zero.
    Try,
    /// `max_wait` and `passing`.
    Passing,
    /// Only for a limit of one.
    Rslock,
    /// Two scripts on a sorted set.
    Bare,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Sample {
    /// The times of a sample are those of the machine's monotonic clock, so those of two processes can be compared.
    pub began: Duration,
    pub ended: Duration,
    pub admitted: Vec<Admitted>,
    /// How many requests failed for another reason than a busy lock.
    pub outages: u32,
    /// How many locks the sessions have reported as lost.
    pub losses: u32,
    pub neighbour: Neighbour,
}

/// A request that has passed the limiter.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Admitted {
    pub lock: usize,
    pub began: Duration,
    /// `None` if it was still running when the load ended.
    pub ended: Option<Duration>,
}

/// How an uncontended mutex on the same session has fared.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Neighbour {
    pub failures: u32,
    pub longest_wait: Duration,
    /// Whether another mutex, which was held throughout with a lease of 3 s, was lost.
    pub has_lost: bool,
}

impl Subject {
    pub fn name(self) -> String {
        let plural = match self {
            Self::Semaphore => return "semaphore".into(),
            Self::Mutex => return "mutex".into(),
            Self::Tenants => "tenants",
            Self::BusyNames(LockKind::Mutex, _) => "busy mutexes",
            Self::BusyNames(LockKind::FairLock, _) => "busy fair locks",
            Self::BusyNames(LockKind::Writer, _) => "busy read-write locks",
            Self::BusyNames(LockKind::Semaphore, _) => "busy semaphores",
        };
        format!("{} {plural}", readable(self.locks().into()))
    }

    /// How many locks the requests are spread over.
    pub fn locks(self) -> u32 {
        match self {
            Self::Semaphore | Self::Mutex => 1,
            Self::Tenants => 1000,
            Self::BusyNames(_, count) => count,
        }
    }

    pub fn has_busy_names(self) -> bool {
        matches!(self, Self::BusyNames(..))
    }

    /// How long the next request holds its lock.
    pub fn work(self) -> Duration {
        Duration::from_millis(match self {
            Self::Semaphore | Self::Mutex => 20,
            Self::Tenants => 500,
            Self::BusyNames(..) => fastrand::u64(250..=750),
        })
    }

    /// How many requests each lock admits at once.
    pub fn limit(self) -> u32 {
        if self == Self::Semaphore { 20 } else { 1 }
    }
}

impl Limiter {
    /// The modes of leasehold.
    pub const OURS: [Self; 8] = [
        Self::Defaults,
        Self::MaxWait,
        Self::Dropped,
        Self::MaxWaiters,
        Self::FailOpen,
        Self::FailOpenUnbounded,
        Self::Try,
        Self::Passing,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Tokio => "tokio",
            Self::Defaults => "default options",
            Self::MaxWait => "max_wait",
            Self::Dropped => "dropped",
            Self::MaxWaiters => "max_waiters",
            Self::FailOpen => "fail_open_after",
            Self::FailOpenUnbounded => "unbounded fail_open_after",
            Self::Try => "only tries",
            Self::Passing => "passing",
            Self::Rslock => "rslock",
            Self::Bare => "two scripts",
        }
    }

    pub fn fails_open(self) -> bool {
        matches!(self, Self::FailOpen | Self::FailOpenUnbounded)
    }

    pub fn is_ours(self) -> bool {
        Self::OURS.contains(&self)
    }
}

impl Sample {
    /// The whole seconds of the run.
    pub fn seconds(&self) -> impl Iterator<Item = Range<Duration>> {
        let after = |seconds| self.began + Duration::from_secs(seconds);
        (0..(self.ended - self.began).as_secs()).map(move |second| after(second)..after(second + 1))
    }

    /// How many requests were completed per second during the period.
    pub fn per_second(&self, period: &Range<Duration>) -> f64 {
        let ends = self.admitted.iter().filter_map(|request| request.ended);
        let served = ends.filter(|end| period.contains(end)).count();
        served as f64 / (period.end - period.start).as_secs_f64()
    }
}

/// The most requests that were running under one lock at the same time during the period, in all processes together.
pub fn most_at_once(samples: &[Sample], period: &Range<Duration>) -> f64 {
    let mut changes = Vec::new();
    for sample in samples {
        for &Admitted { lock, began, ended } in &sample.admitted {
            let ended = ended.unwrap_or(sample.ended);
            if began < period.end && ended > period.start {
                changes.extend([(lock, began, 1), (lock, ended, -1)]);
            }
        }
    }
    changes.sort_unstable();
    let (mut running, mut most) = (0, 0);
    for (_, _, change) in changes {
        running += change;
        most = most.max(running);
    }
    f64::from(most)
}
