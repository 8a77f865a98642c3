//! Uses the locks that only one owner can hold: the mutex and the fair lock.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{FusedFuture, OptionFuture, join_all};
use leasehold_fair_lock::FairLock;
use leasehold_lua::Share;
use leasehold_mutex::Mutex;
use leasehold_runtime::Request as LockRequest;
use leasehold_runtime::{
    AcquireError, AdoptError, BackendError, Exclusive, Guard, Holder, LockOptions, Mode, Owner,
    Session,
};
use tokio::task::{coop, yield_now};
use tokio::time::Instant;

use super::hold::Held;
use super::request::{Acquire, Request};
use super::{Client, drop_after};
use crate::lock_state::LOCK;
use crate::log::log;

/// The methods that the mutex and the fair lock have in common.
pub(super) trait ExclusiveLock: Sized {
    type Mode: Exclusive;

    /// Only a fair lock waits for absent waiters.
    fn new(session: &Session, options: LockOptions, absence: Duration) -> Self;
    fn by(&self, owner: &Owner) -> LockRequest<Self::Mode>;
    fn adopt(
        &self,
        owner: &Owner,
    ) -> impl Future<Output = Result<Guard<Self::Mode>, AdoptError>> + Send;
    fn force_release(&self) -> impl Future<Output = Result<Vec<Holder>, BackendError>> + Send;
}

macro_rules! exclusive_lock {
    ($lock:ty, $mode:ty, $wait_for_absent:expr) => {
        impl ExclusiveLock for $lock {
            type Mode = $mode;

            fn new(session: &Session, options: LockOptions, absence: Duration) -> Self {
                let lock = <$lock>::with_options(session, LOCK, options);
                lock.and_then(|lock| $wait_for_absent(lock, absence)).expect("legal options")
            }

            fn by(&self, owner: &Owner) -> LockRequest<$mode> {
                <$lock>::by(self, owner)
            }

            async fn adopt(&self, owner: &Owner) -> Result<Guard<$mode>, AdoptError> {
                <$lock>::adopt(self, owner).await
            }

            async fn force_release(&self) -> Result<Vec<Holder>, BackendError> {
                <$lock>::force_release(self, |_| true).await
            }
        }
    };
}
exclusive_lock!(Mutex, leasehold_mutex::Held, |lock, _| Ok(lock));
exclusive_lock!(FairLock, leasehold_fair_lock::Held, FairLock::wait_for_absent);

/// Takes a place first, and awaits it then.
struct Enqueuing<M: Mode> {
    request: LockRequest<M>,
    has_used_up_its_wait: AtomicBool,
}

impl<M: Mode> Acquire for Enqueuing<M> {
    type Guard = Guard<M>;

    async fn acquire(&self, wait: Option<Duration>) -> Result<Option<Guard<M>>, AcquireError> {
        let Some(wait) = wait else { return self.request.try_acquire().await };
        let since = Instant::now();
        let place = self.request.enqueue().await?;
        let left = wait.saturating_sub(since.elapsed());
        self.has_used_up_its_wait.store(!wait.is_zero() && left.as_millis() == 0, Relaxed);
        place.acquire_within(left).await.map(Some)
    }

    fn has_added_a_wait_of_zero(&self) -> bool {
        self.has_used_up_its_wait.load(Relaxed)
    }
}

impl Client {
    pub(super) async fn use_exclusively<L: ExclusiveLock>(&mut self) {
        let request = self.draw_request();
        let (options, absence) = match self.one_in(4) {
            true if !request.is_fixed => {
                let absence = self.lease_of(&[300, 3_000]);
                (request.options.clone().lease(absence), absence)
            }
            true | false => (request.options.clone(), Duration::ZERO),
        };
        let options = options.max_wait(request.wait.unwrap_or_default());
        let lock = L::new(&self.sessions[0], options, absence);
        if self.one_in(50) {
            return self.force_release(&request, lock.force_release()).await;
        }
        let guard = match self.take_detached() {
            Some(owner) => self.adopt(&request, lock.adopt(&owner)).await,
            None if self.one_in(4) => {
                let has_used_up_its_wait = AtomicBool::new(false);
                let lock = Enqueuing { request: lock.by(&Owner::new()), has_used_up_its_wait };
                self.acquire(&request, "its place", &lock).await
            }
            None => self.acquire(&request, "the lock", &lock.by(&Owner::new())).await,
        };
        let Some(guard) = guard else { return };
        let owner = guard.owner().clone();
        let held = self.report_exclusive(&request, guard);
        self.work(&held).await;
        if self.one_in(10) {
            self.acquire_again::<L>(&owner).await;
        }
        self.end_hold(held).await;
    }

    /// Polls many acquires in one task. It drops each guard at once.
    pub(super) async fn submit_jobs(&mut self) {
        let labels: Vec<_> = (0..self.random.usize(2..150)).map(|_| self.next_label()).collect();
        log!(self.world, "{}: is the first of {} jobs of one task", labels[0], labels.len());
        let job = async |label: &String| {
            let options = LockOptions::default().label(label).lease(Duration::from_secs(1));
            let lock = FairLock::with_options(&self.sessions[0], LOCK, options);
            drop(lock.expect("legal options").acquire().await);
            self.world.checker.gave_up(label);
        };
        // The task has used up tokio's budget when it submits the first job, and has a new one for the others.
        for _ in (0..1_000).take_while(|_| coop::has_budget_remaining()) {
            coop::consume_budget().await;
        }
        let mut first = Box::pin(job(&labels[0]).fuse());
        drop_after(1, &mut first).await;
        yield_now().await;
        let first = OptionFuture::from((!first.is_terminated()).then_some(first));
        tokio::join!(biased; join_all(labels[1..].iter().map(job)), first);
        self.world.checker.submitted(&labels);
    }

    async fn acquire_again<L: ExclusiveLock>(&mut self, owner: &Owner) {
        let request = self.draw_request();
        let view = L::new(&self.sessions[0], request.options.clone(), Duration::ZERO).by(owner);
        if let Some(guard) = self.acquire(&request, "the lock again", &view).await {
            let held = self.report_exclusive(&request, guard);
            self.work(&held).await;
            self.end_hold(held).await;
        }
    }

    /// Reports a new exclusive guard to the checker.
    pub(super) fn report_exclusive<M: Exclusive>(
        &self,
        request: &Request,
        guard: Guard<M>,
    ) -> Held<M> {
        self.report_hold(request, Share::Exclusive, Some(guard.fencing_token().get()), guard)
    }
}
