//! Lets the partitions of a queue share a worker's slots. Each partition bounds its turns as a plain queue does, and a turn
//! also needs a permit of the pool to run a job.
//!
//! A partition whose calls fail would soon hold all permits, so it has a circuit breaker. While it is *stalled*, it
//! only probes with one key at a time, and takes a permit once Redis has returned a job.
//!
//! That job ends the stall. An empty pick does so only after a failed one, because a master without replicas answers picks too.

use std::iter::from_fn;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// One partition's access to the pool.
pub(super) struct Pool {
    /// Fair, so the partitions take turns.
    permits: Arc<Semaphore>,
    /// A pick keeps its permits for a round trip, so it leaves some to the other partitions.
    permits_per_pick: usize,
    is_stalled: watch::Sender<bool>,
}

impl Pool {
    /// One for each of the `partitions`.
    pub(super) fn shared(slots: usize, partitions: usize) -> impl Iterator<Item = Self> {
        let permits = Arc::new(Semaphore::new(slots));
        (0..partitions).map(move |_| Self {
            permits: permits.clone(),
            permits_per_pick: slots.div_ceil(partitions),
            is_stalled: watch::Sender::new(false),
        })
    }

    /// Always `Some`, because the semaphore is never closed.
    pub(super) async fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().acquire_owned().await.ok()
    }

    /// Waits until the partition may pick, and returns a permit for each key. That of a probe is `None`.
    pub(super) async fn take_for_pick(&self) -> impl Iterator<Item = Option<OwnedSemaphorePermit>> {
        // A probe also waits for a permit, and gives it back. So a full worker leaves the job to others.
        let permit = self.take().await;
        let (first, most) =
            if *self.is_stalled.borrow() { (None, 1) } else { (permit, self.permits_per_pick) };
        let others = from_fn(|| self.permits.clone().try_acquire_owned().ok());
        [first].into_iter().chain(others.map(Some)).take(most)
    }

    /// Waits until the stall ends, or the next probe is due.
    pub(super) async fn wait_while_stalled(&self) {
        drop(timeout(PROBE_INTERVAL, self.is_stalled.subscribe().wait_for(|it| !it)).await);
    }

    pub(super) fn set_stalled(&self, is_stalled: bool) {
        self.is_stalled.send_if_modified(|it| std::mem::replace(it, is_stalled) != is_stalled);
    }
}
