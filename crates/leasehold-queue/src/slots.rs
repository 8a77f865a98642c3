//! Bounds the turns of a worker. A turn needs a *slot*, except while it is *parked*: it waits for something that may take
//! long, and must not hold up other keys meanwhile.

mod pool;

use std::collections::BTreeSet;
use std::iter::from_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use leasehold_runtime::ConfigError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use self::pool::Pool;

const MAX_SLOTS: u32 = 1_000_000;
const MAX_PARKED_TURNS: usize = 64;

/// Most waits are this short. They keep their slot, because a busy worker would give it to another key at once.
const PARK_AFTER: Duration = Duration::from_millis(10);

/// A parked turn holds its lock while it waits for a slot again, although other workers may be idle.
const MAX_SLOT_WAIT: Duration = Duration::from_secs(30);

/// A job that has arrived without a permit of the pool waits this long for one. Then it is put back.
const MAX_POOL_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Slot {
    _own: OwnedSemaphorePermit,
    pooled: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Slot {
    fn new(own: OwnedSemaphorePermit, pooled: Option<OwnedSemaphorePermit>) -> Self {
        Self { _own: own, pooled: Mutex::new(pooled) }
    }

    /// Lets other partitions use it. The turn still counts, so `work` waits until its result is recorded.
    pub(crate) fn lend(&self) {
        *self.pooled() = None;
    }

    fn pooled(&self) -> MutexGuard<'_, Option<OwnedSemaphorePermit>> {
        self.pooled.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Slots {
    count: u32,
    free: Arc<Semaphore>,
    /// `None` for a plain queue.
    pool: Option<Pool>,
    parked: KeySet,
    /// The keys whose jobs this worker has claimed.
    pub(crate) claimed: KeySet,
}

impl Slots {
    /// One for each of the `queues`, which share the `slots`.
    pub(crate) fn for_queues(slots: usize, queues: usize) -> Result<Vec<Self>, ConfigError> {
        let Ok(count @ 1..=MAX_SLOTS) = u32::try_from(slots) else {
            return Err(ConfigError::new("slots", "1 to 1,000,000", slots));
        };
        let with = |pool| Self {
            count,
            free: Arc::new(Semaphore::new(slots)),
            pool: (queues > 1).then_some(pool),
            parked: KeySet::default(),
            claimed: KeySet::default(),
        };
        Ok(Pool::shared(slots, queues).map(with).collect())
    }

    /// Waits for a slot, and returns up to `most` that are free then.
    pub(crate) async fn take_free(&self, most: usize) -> Vec<Slot> {
        let first = self.free.clone().acquire_owned().await;
        let others = from_fn(|| self.free.clone().try_acquire_owned().ok());
        let own = first.into_iter().chain(others).take(most);
        let Some(pool) = &self.pool else { return own.map(|own| Slot::new(own, None)).collect() };
        let pooled = pool.take_for_pick().await;
        own.zip(pooled).map(|(own, pooled)| Slot::new(own, pooled)).collect()
    }

    /// Redis has returned a job for this slot, which ends a stall. Returns whether the pool has room for that job.
    pub(crate) async fn admit(&self, slot: &Slot) -> bool {
        let Some(pool) = &self.pool else { return true };
        pool.set_stalled(false);
        if slot.pooled().is_none() {
            let permit = timeout(MAX_POOL_WAIT, pool.take()).await;
            *slot.pooled() = permit.ok().flatten();
        }
        slot.pooled().is_some()
    }

    pub(crate) async fn wait_while_stalled(&self) {
        if let Some(pool) = &self.pool {
            pool.wait_while_stalled().await;
        }
    }

    pub(crate) fn is_pooled(&self) -> bool {
        self.pool.is_some()
    }

    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        if let Some(pool) = &self.pool {
            pool.set_stalled(is_stalled);
        }
    }

    /// Frees a turn's slot during a long `wait`, and takes one again. `None` ends the turn; its key is due again within a second.
    pub(crate) async fn park<T>(
        &self,
        key: &str,
        slot: Slot,
        wait: impl Future<Output = Option<T>>,
    ) -> Option<(T, Slot)> {
        let _parked = self.parked.insert(key, MAX_PARKED_TURNS)?;
        let mut wait = pin!(wait);
        if let Ok(awaited) = timeout(PARK_AFTER, &mut wait).await {
            return Some((awaited?, slot));
        }
        drop(slot);
        let awaited = wait.await?;
        let slot = timeout(MAX_SLOT_WAIT, self.take_free(1)).await.ok()?.pop()?;
        Some((awaited, slot))
    }

    pub(crate) async fn all_free(&self) {
        drop(self.free.acquire_many(self.count).await);
    }

    pub(crate) fn close(&self) {
        self.free.close();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.free.is_closed()
    }
}

#[derive(Default)]
pub(crate) struct KeySet(Mutex<BTreeSet<String>>);

/// Keeps a key in its set.
pub(crate) struct Membership<'a>(&'a KeySet, &'a str);

impl KeySet {
    /// `None` if the set has this key already, or has reached its `capacity`.
    pub(crate) fn insert<'a>(&'a self, key: &'a str, capacity: usize) -> Option<Membership<'a>> {
        let mut keys = self.lock();
        let is_added = keys.len() < capacity && keys.insert(key.to_owned());
        is_added.then(|| Membership(self, key))
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.lock().contains(key)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Membership<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(self.1);
    }
}
