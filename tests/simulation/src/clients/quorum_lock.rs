//! Uses the quorum lock, which needs a majority of three servers.

use std::time::Duration;

use leasehold_multi_lock::{QuorumGuard, QuorumLock, QuorumOptions};
use leasehold_runtime::AcquireError;

use super::Client;
use super::request::Acquire;
use crate::checker::Hold;
use crate::lock_state::LOCK;
use crate::log::log;

impl Acquire for QuorumLock {
    type Guard = QuorumGuard;

    async fn acquire(&self, wait: Option<Duration>) -> Result<Option<QuorumGuard>, AcquireError> {
        match wait {
            Some(wait) => self.acquire_within(wait).await.map(Some),
            None => self.try_acquire().await,
        }
    }
}

impl Hold for QuorumGuard {
    fn is_held(&self) -> bool {
        Self::is_held(self)
    }
}

impl Client {
    pub(super) async fn use_quorum_lock(&mut self) {
        let request = self.draw_request();
        let label = &request.label;
        let options = QuorumOptions::default()
            .each(request.options.clone().lease(self.lease_of(&[300, 1_000, 5_000, 30_000])))
            .node_timeout(Duration::from_millis(30));
        let lock = QuorumLock::with_options(&self.sessions, LOCK, options).expect("legal options");
        if self.one_in(4) {
            // A lock checks only at its first use that its servers differ, and an address may move after that.
            log!(self.world, "{label}: tries the quorum lock, and reuses it later");
            drop(lock.try_acquire().await);
            self.pause(3_000).await;
        }
        let Some(guard) = self.acquire(&request, "the quorum lock", &lock).await else { return };
        let guard = self.hold_all(label, guard).await;
        if self.one_in(10) {
            log!(self.world, "{label}: drops its guard");
            return drop(guard);
        }
        let released = self.run_or_drop(guard.release()).await;
        log!(self.world, "{label}: has released the lock: {released:?}");
    }
}
