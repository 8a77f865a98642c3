//! Bounds the turns of a worker. A turn needs a *slot*, except while it is *parked*: it waits for something that may take
//! long, and must not hold up other keys meanwhile.

use std::collections::BTreeSet;
use std::iter::from_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use leasehold_runtime::ConfigError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

const MAX_SLOTS: u32 = 1_000_000;
const MAX_PARKED_TURNS: usize = 64;

/// Most waits are this short. They keep their slot, because a busy worker would give it to another key at once.
const PARK_AFTER: Duration = Duration::from_millis(10);

/// A parked turn holds its lock while it waits for a slot again, although other workers may be idle.
const MAX_SLOT_WAIT: Duration = Duration::from_secs(30);

pub(super) type Slot = OwnedSemaphorePermit;

pub(super) struct Slots {
    count: u32,
    free: Arc<Semaphore>,
    parked: KeySet,
    /// The keys whose jobs this worker has claimed.
    pub(super) claimed: KeySet,
}

impl Slots {
    pub(super) fn new(slots: usize) -> Result<Self, ConfigError> {
        let Ok(count @ 1..=MAX_SLOTS) = u32::try_from(slots) else {
            return Err(ConfigError::new("slots", "1 to 1,000,000", slots));
        };
        Ok(Self {
            count,
            free: Arc::new(Semaphore::new(slots)),
            parked: KeySet::default(),
            claimed: KeySet::default(),
        })
    }

    /// Waits for a slot, and returns up to `most` that are free then.
    pub(super) async fn take_free(&self, most: usize) -> Vec<Slot> {
        let first = self.free.clone().acquire_owned().await;
        let others = from_fn(|| self.free.clone().try_acquire_owned().ok());
        first.into_iter().chain(others).take(most).collect()
    }

    /// Frees a turn's slot during a long `wait`, and takes one again. `None` ends the turn; its key is due again within a second.
    pub(super) async fn park<T>(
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
        let slot = timeout(MAX_SLOT_WAIT, self.free.clone().acquire_owned()).await.ok()?.ok()?;
        Some((awaited, slot))
    }

    pub(super) async fn all_free(&self) {
        drop(self.free.acquire_many(self.count).await);
    }

    pub(super) fn close(&self) {
        self.free.close();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.free.is_closed()
    }
}

#[derive(Default)]
pub(super) struct KeySet(Mutex<BTreeSet<String>>);

/// Keeps a key in its set.
pub(super) struct Membership<'a>(&'a KeySet, &'a str);

impl KeySet {
    /// `None` if the set has this key already, or has reached its `capacity`.
    pub(super) fn insert<'a>(&'a self, key: &'a str, capacity: usize) -> Option<Membership<'a>> {
        let mut keys = self.lock();
        let is_added = keys.len() < capacity && keys.insert(key.to_owned());
        is_added.then(|| Membership(self, key))
    }

    pub(super) fn contains(&self, key: &str) -> bool {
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
