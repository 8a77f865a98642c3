//! Acquires locks that were never used before. They are free, and need memory at the server.

use leasehold_multi_lock::MultiLock;
use leasehold_mutex::{Mutex, MutexGuard};
use leasehold_runtime::Name;
use tokio::time::Instant;

use super::Client;
use super::request::stall;
use crate::lock_state::{LOCK, LOCKS};
use crate::log::log;

impl Client {
    /// Holds two locks, and replaces them from time to time. The acquires travel in a group behind a release.
    pub(super) async fn use_new_locks(mut self) {
        let release = async |guard: Option<MutexGuard>| Some(guard?.release().await);
        let (mut first, mut second) = (None, None);
        while Instant::now() < self.until {
            let labels = [self.next_label(), self.next_label()];
            (_, _, first, second) = tokio::join!(
                biased;
                release(first),
                release(second),
                self.acquire_new_lock(&labels[0]),
                self.acquire_new_lock(&labels[1]),
            );
            self.pause(2_000).await;
        }
    }

    pub(super) async fn acquire_new_lock(&self, label: &str) -> Option<MutexGuard> {
        let since = Instant::now();
        let guard = self.new_lock(LOCK, label).try_acquire().await.ok().flatten();
        self.world.checker.new_lock_requested(label, since, guard.is_some());
        guard
    }

    /// The task is not polled until the wait is over, so the first member uses up all of it. The other members have to
    /// be asked for all the same.
    pub(super) async fn use_new_multi_lock(&mut self) {
        let (label, wait, since) = (self.next_label(), self.one_of(&[1, 5, 50]), Instant::now());
        log!(self.world, "{label}: waits up to {wait:?} for new locks, and is not polled");
        let lock = MultiLock::all(LOCKS.map(|group| self.new_lock(group, &label)));
        let (acquired, _) = stall(1, wait + self.up_to(50), lock.acquire_within(wait), || ()).await;
        let first = Name::in_group(LOCKS[0], &*label);
        self.world.checker.free_locks_requested(&label, since, &first, acquired.as_ref().err());
    }

    /// In a cluster, it is in the slot of the lock that has the name of its group.
    fn new_lock(&self, group: &str, label: &str) -> Mutex {
        let name = Name::in_group(group, label);
        Mutex::new(&self.sessions[0], name).expect("legal options")
    }
}
