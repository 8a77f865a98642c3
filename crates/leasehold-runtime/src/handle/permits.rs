//! Bounds the calls that can pile up by the thousand, so that renewals and acquires don't wait behind all of them.

use std::sync::Arc;

use tokio::runtime;

use crate::backend::{Address, Pace, ServerHealth, Topology};
use crate::state::{CallLimits, CallPermit, Cleanup, MAX_CALLS_PER_SERVER};

/// How many polls of topics a session has in flight at a saturated server, and as many calls of latches that are already armed.
/// These never give way, but more would add up over a fleet, until one turn of the server outlasts the response timeout.
pub(crate) const SATURATED_TOPIC_CALLS: usize = 16;

/// Jobs keep their permits while their runtime is blocked. So each runtime has its own limits, like its own connections.
type JobLimits = CallLimits<(Address, Option<runtime::Id>)>;

/// One concurrency limit for each master and kind of call.
pub(crate) struct CallPermits {
    topology: Arc<Topology>,
    /// Limits the worker's calls, apart from renewals.
    calls: CallLimits,
    /// Limits cancellations, as `releases` does releases. A cleanup keeps its permit between retries.
    cancels: CallLimits,
    releases: CallLimits,
    /// Allows four cancellations at a saturated server. More would add up over a fleet, until calls time out.
    saturated_cancels: CallLimits,
    /// Limits the calls with which timed-out waiters leave their queues.
    leaves: CallLimits,
    /// Limits the periodic jobs that read or write their records.
    jobs: JobLimits,
    /// Limits how many jobs without their lock may queue for `jobs`.
    unlocked_jobs: JobLimits,
}

impl CallPermits {
    pub(super) fn new(topology: &Arc<Topology>) -> Self {
        Self {
            topology: topology.clone(),
            calls: CallLimits::default(),
            cancels: CallLimits::default(),
            releases: CallLimits::default(),
            saturated_cancels: CallLimits::default(),
            leaves: CallLimits::default(),
            jobs: CallLimits::default(),
            unlocked_jobs: CallLimits::default(),
        }
    }

    /// Waits until the worker may send another call to the server of this key. Keep the permit until the call ends.
    ///
    /// There may be tens of thousands of releases and checks at a time, and they share a connection with the renewals,
    /// which must not wait behind all of them.
    ///
    /// An overwhelmed server gets four at a time. More would use up their timeouts in the connection's queue, and be sent too late.
    pub(crate) async fn for_call(&self, key: &[u8]) -> CallPermit {
        self.take_calls(key, |_| 1).await
    }

    /// The same for the poll of a topic.
    pub(crate) async fn for_poll(&self, key: &[u8]) -> CallPermit {
        let if_saturated = u32::try_from(MAX_CALLS_PER_SERVER / SATURATED_TOPIC_CALLS).unwrap_or(1);
        self.take_calls(key, |it| if it.next_pace() == Pace::Saturated { if_saturated } else { 1 })
            .await
    }

    async fn take_calls(&self, key: &[u8], count: impl FnOnce(&ServerHealth) -> u32) -> CallPermit {
        let master = self.topology.master_of(key);
        let server = self.topology.health(&master);
        let count = if server.is_overwhelmed() { 64 } else { count(&server) };
        self.calls.take_many(master, count).await
    }

    /// Waits until the worker may begin another cleanup at the server of this key. Without a limit, all cleanups would
    /// keep calling a server that is down. Releases have their own limit, so they never wait for cancellations.
    pub(crate) async fn for_cleanup(&self, key: &[u8], cleanup: Cleanup) -> [CallPermit; 2] {
        let master = self.topology.master_of(key);
        if cleanup != Cleanup::Cancel {
            return [self.releases.take(master).await, None];
        }
        // Thousands of waiters give up when the server is slowest, and renewals wait behind their cancellations. So
        // each takes four permits. Only a distant server that keeps up needs the full concurrency.
        let server = self.topology.health(&master);
        let count = if server.is_near() || server.is_behind() { 4 } else { 1 };
        let permit = self.cancels.take_many(master.clone(), count).await;
        if server.next_pace() != Pace::Saturated {
            return [permit, None];
        }
        [permit, self.saturated_cancels.take_many(master, 64).await]
    }

    /// Waits until another waiter may ask to leave. Thousands may give up at once, and all other calls of their
    /// connection would wait behind theirs.
    pub(crate) async fn for_leave(&self, key: &[u8]) -> CallPermit {
        self.leaves.take(self.topology.master_of(key)).await
    }

    /// Waits until another periodic job may call the server of this key. Thousands may be due at once.
    ///
    /// A job that holds its lock overtakes most others. While it waits, every other process keeps checking that lock, and a
    /// crash would repeat a run that has already ended.
    pub(crate) async fn for_periodic_job(&self, key: &[u8], holds_lock: bool) -> [CallPermit; 2] {
        let master = self.topology.master_of(key);
        // With the full concurrency, a busy worker claims the grants of their locks too late. Only a distant server needs it.
        let count = if self.topology.health(&master).is_near() { 4 } else { 1 };
        let caller = (master, runtime::Handle::try_current().ok().map(|it| it.id()));
        let place = match holds_lock {
            true => None,
            false => self.unlocked_jobs.take_many(caller.clone(), count).await,
        };
        [place, self.jobs.take_many(caller, count).await]
    }

    /// Whether another call of the worker to the server of this key would have to wait for a permit.
    pub(crate) fn calls_wait(&self, key: &[u8]) -> bool {
        self.calls.is_exhausted(&self.topology.master_of(key))
    }

    /// Whether another cancellation at the server of this key would have to wait for a permit.
    pub(crate) fn cancels_wait(&self, key: &[u8]) -> bool {
        self.cancels.is_exhausted(&self.topology.master_of(key))
    }

    /// How many cancellations at the server of this key have a permit, or wait for one.
    pub(crate) fn count_cancels(&self, key: &[u8]) -> usize {
        self.cancels.callers(&self.topology.master_of(key))
    }
}
