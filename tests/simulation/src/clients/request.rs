//! Acquires a lock in one of the ways that users have.

use std::time::Duration;

use leasehold_runtime::Request as LockRequest;
use leasehold_runtime::{AcquireError, Guard, LockOptions, Mode};
use tokio::time::Instant;

use super::Client;
use crate::log::log;

/// With a wait of less than a millisecond, a client still asks the server once, and again if it gets no reply. That may
/// last for two response timeouts.
const SHORTEST_WAIT: Duration = Duration::from_secs(4);

/// After its time is over, a waiter takes up to 250 ms more to ask the server for the current holder.
const HOLDER_QUERY: Duration = Duration::from_millis(252);

/// The options of one acquisition.
#[derive(Debug)]
pub(super) struct Request {
    /// The label of the acquisition, in the log and at the server.
    pub(super) label: String,
    pub(super) options: LockOptions,
    /// `None`: the client acquires the lock only if it is free.
    pub(super) wait: Option<Duration>,
}

/// A lock, or a part of one, such as the permits of a semaphore.
pub(super) trait Acquire: Sync {
    type Guard: Send;

    /// Without a wait, acquires the lock only if it is free.
    fn acquire(
        &self,
        wait: Option<Duration>,
    ) -> impl Future<Output = Result<Option<Self::Guard>, AcquireError>> + Send;
}

impl<M: Mode> Acquire for LockRequest<M> {
    type Guard = Guard<M>;

    async fn acquire(&self, wait: Option<Duration>) -> Result<Option<Guard<M>>, AcquireError> {
        match wait {
            Some(wait) => self.acquire_within(wait).await.map(Some),
            None => self.try_acquire().await,
        }
    }
}

impl Client {
    pub(super) fn draw_request(&mut self) -> Request {
        let label = self.next_label();
        let lease = self.one_of_or_busy(&[300, 1_000, 5_000, 30_000], 300);
        let mut options = LockOptions::default().label(&label).lease(lease);
        if self.one_in(10) {
            options = options.fixed(lease);
        }
        if self.one_in(10) {
            options = options.hold_at_least(lease / 4);
        }
        let wait = self.one_of_or_busy(&[0, 50, 500, 5_000, 20_000], 5_000);
        Request { label, options, wait: (!self.one_in(10)).then_some(wait) }
    }

    /// Acquires a lock, and checks that the call returns in time.
    pub(super) async fn acquire<A: Acquire>(
        &mut self,
        request: &Request,
        name: &str,
        lock: &A,
    ) -> Option<A::Guard> {
        let Request { label, wait, .. } = request;
        match wait {
            Some(wait) => log!(self.world, "{label}: waits up to {wait:?} for {name}"),
            None => log!(self.world, "{label}: tries to acquire {name}"),
        }
        let (since, frozen_before) = (Instant::now(), self.process.time_frozen());
        let Some(acquired) = self.run_or_drop(lock.acquire(*wait)).await else {
            log!(self.world, "{label}: drops its request after {:?}", since.elapsed());
            self.world.checker.gave_up(label);
            return None;
        };
        let frozen = self.process.time_frozen() - frozen_before;
        let took = since.elapsed().saturating_sub(frozen);
        if let Some(wait) = wait
            && took > if wait.is_zero() { SHORTEST_WAIT } else { *wait } + HOLDER_QUERY
        {
            let checker = &self.world.checker;
            checker.fail(format_args!("{label} waited for {took:?} instead of {wait:?}"));
        }
        match &acquired {
            Ok(Some(_)) => {}
            Ok(None) => log!(self.world, "{label}: the lock is not free"),
            Err(error) => log!(self.world, "{label}: {error}"),
        }
        let guard = acquired.ok().flatten();
        if guard.is_none() {
            self.world.checker.gave_up(label);
        }
        guard
    }
}
