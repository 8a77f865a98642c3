//! Concurrency limits for a session's calls. Each server has its own semaphore, so an unresponsive server does not
//! delay calls to the others.

use std::hash::Hash;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::backend::Address;
use crate::pruning_map::PruningMap;

/// The number of permits per server. A renewal may have to wait behind this many calls.
pub(crate) const MAX_CALLS_PER_SERVER: usize = 256;

/// One semaphore per server, or per key `K` that includes the server.
#[derive(Default)]
pub(crate) struct CallLimits<K = Address>(PruningMap<K, Semaphore>);

/// Returns its permits when dropped. Always `Some`, because the semaphores are never closed.
pub(crate) type CallPermit = Option<OwnedSemaphorePermit>;

impl<K: Clone + Eq + Hash> CallLimits<K> {
    /// Waits for a permit for `server`. Callers are served in FIFO order.
    pub(crate) async fn take(&self, server: K) -> CallPermit {
        self.take_many(server, 1).await
    }

    /// Waits for `count` permits, for work that has to run with less concurrency.
    pub(crate) async fn take_many(&self, server: K, count: u32) -> CallPermit {
        self.of(&server).acquire_many_owned(count).await.ok() // Never closed.
    }

    pub(crate) fn is_exhausted(&self, server: &K) -> bool {
        self.0.get(server).is_some_and(|semaphore| semaphore.available_permits() == 0)
    }

    /// How many callers have permits for `server`, or wait for some.
    pub(crate) fn callers(&self, server: &K) -> usize {
        // Each has a reference, as have the map and this function.
        self.0.get(server).map_or(0, |semaphore| Arc::strong_count(&semaphore) - 2)
    }

    fn of(&self, server: &K) -> Arc<Semaphore> {
        self.0.get_or_insert_with(server, || Arc::new(Semaphore::new(MAX_CALLS_PER_SERVER)))
    }
}
