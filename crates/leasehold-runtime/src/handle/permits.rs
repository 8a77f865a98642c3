//! Bounds the calls that can pile up by the thousand, so that renewals and acquires don't wait behind all of them.

use std::sync::Arc;

use crate::backend::Topology;
use crate::state::{CallLimits, CallPermit, Cleanup};

/// One concurrency limit for each master and kind of call.
pub(crate) struct CallPermits {
    topology: Arc<Topology>,
    /// Limits the worker's calls, apart from renewals.
    calls: CallLimits,
    /// Limits cancellations, as `releases` does releases. A cleanup keeps its permit between retries.
    cancels: CallLimits,
    releases: CallLimits,
    /// Limits the calls with which timed-out waiters leave their queues.
    leaves: CallLimits,
}

impl CallPermits {
    pub(super) fn new(topology: &Arc<Topology>) -> Self {
        Self {
            topology: topology.clone(),
            calls: CallLimits::default(),
            cancels: CallLimits::default(),
            releases: CallLimits::default(),
            leaves: CallLimits::default(),
        }
    }

    /// Waits until the worker may send another call to the server of this key. Keep the permit until the call ends.
    ///
    /// There may be tens of thousands of releases and checks at a time, and they share a connection with the renewals,
    /// which must not wait behind all of them.
    pub(crate) async fn for_call(&self, key: &[u8]) -> CallPermit {
        self.calls.take(self.topology.master_of(key)).await
    }

    /// Waits until the worker may begin another cleanup at the server of this key. Without a limit, all cleanups would
    /// keep calling a server that is down. Releases have their own limit, so they never wait for cancellations.
    pub(crate) async fn for_cleanup(&self, key: &[u8], cleanup: Cleanup) -> CallPermit {
        let master = self.topology.master_of(key);
        if cleanup != Cleanup::Cancel {
            return self.releases.take(master).await;
        }
        // Thousands of waiters give up when the server is slowest, and renewals wait behind their cancellations. So
        // each takes four permits. Only a distant server that keeps up needs the full concurrency.
        let server = self.topology.health(&master);
        let count = if server.is_distant() && !server.is_behind() { 1 } else { 4 };
        self.cancels.take_many(master, count).await
    }

    /// Waits until another waiter may ask to leave. Thousands may give up at once, and all other calls of their
    /// connection would wait behind theirs.
    pub(crate) async fn for_leave(&self, key: &[u8]) -> CallPermit {
        self.leaves.take(self.topology.master_of(key)).await
    }

    /// Whether another cancellation at the server of this key would have to wait for a permit.
    pub(crate) fn cancels_wait(&self, key: &[u8]) -> bool {
        self.cancels.is_exhausted(&self.topology.master_of(key))
    }
}
