//! Uses the multi-lock with 2 to 16 mutexes, which include two of the same three. Any two such choices have a mutex in
//! common, so only one client can hold its choice at a time.

use std::time::Duration;

use leasehold_multi_lock::{MultiGuard, MultiLock};
use leasehold_mutex::Mutex;
use leasehold_runtime::AcquireError;
use tokio::time::Instant;

use super::Client;
use super::request::Acquire;
use crate::checker::{HandedOut, Hold};
use crate::lock_state::{FURTHER_LOCKS, LOCKS};
use crate::log::log;

impl Acquire for MultiLock {
    type Guard = MultiGuard;

    async fn acquire(&self, wait: Option<Duration>) -> Result<Option<MultiGuard>, AcquireError> {
        match wait {
            Some(wait) => self.acquire_within(wait).await.map(Some),
            None => self.try_acquire().await,
        }
    }
}

impl Hold for MultiGuard {
    fn is_held(&self) -> bool {
        Self::is_held(self)
    }
}

impl Client {
    pub(super) async fn use_multi_lock(&mut self) {
        let mut request = self.draw_request();
        // With a wait of zero, it tries one member after another, and each try may last until the response timeout.
        request.wait = request.wait.map(|wait| wait.max(Duration::from_millis(50)));
        let count = self.random.usize(2..=3);
        let mut names = self.random.choose_multiple(LOCKS, count);
        let further = if self.one_in(2) { self.random.usize(..=FURTHER_LOCKS.len()) } else { 0 };
        names.extend(self.random.choose_multiple(FURTHER_LOCKS, further));
        let mutex = |name| Mutex::with_options(&self.sessions[0], name, request.options.clone());
        let members = names.iter().map(|name| mutex(*name).expect("legal options"));
        let lock = MultiLock::all(members);
        let name = names.join(" and ");
        let since = Instant::now();
        let Some(guard) = self.acquire(&request, &name, &lock).await else { return };
        let (label, checker) = (&request.label, self.world.checker.clone());
        let handed_out = HandedOut::now(label, since, &self.world.lock_state());
        // The wait for replicas, and a task that is not polled, may use up a lease that has just begun again.
        if request.is_fixed && !request.waits_for_replicas && !request.stalls {
            checker.check_fixed_lease(&handed_out, request.lease, guard.remaining());
        }
        let guard = self.hold_all(label, guard).await;
        if self.one_in(10) {
            log!(self.world, "{label}: drops its guard");
            return drop(guard);
        }
        let released = self.run_or_drop(guard.release()).await;
        log!(self.world, "{label}: has released its locks: {released:?}");
        if let Some(Ok(())) = released {
            checker.check_cool_down(&handed_out, request.at_least, &self.world.lock_state());
        }
    }
}
