//! Acquires a lock in one of the ways that users have.

use std::time::Duration;

use leasehold_runtime::Request as LockRequest;
use leasehold_runtime::{AcquireError, Guard, LockOptions, Mode};
use tokio::time::{Instant, sleep};

use super::{Client, drop_after};
use crate::log::log;
use crate::primitive::Primitive;
use crate::promises::Promise;

/// With a wait of less than a millisecond, a client still asks the server once, and again if it gets no reply. That may
/// last for two response timeouts.
pub(super) const SHORTEST_WAIT: Duration = Duration::from_secs(4);

/// After its time is over, a waiter takes up to 250 ms more to ask the server for the current holder.
pub(super) const HOLDER_QUERY: Duration = Duration::from_millis(252);

/// A task that wakes up late waits for the reply to its call for as long as it was late, but at most for this long.
const LATE_REPLY: Duration = Duration::from_millis(250);

/// How long a request waits for replicas.
const REPLICAS_WITHIN: Duration = Duration::from_millis(100);

/// Only after the grant does a request ask the replicas. Its `WAIT` may have to follow that of another task, and each
/// takes a few milliseconds to travel.
const CONFIRMATION: Duration = Duration::from_millis(2 * (100 + 10));

/// If the server does not answer, a request asks again for a response timeout and the wait for the replicas. Its last
/// attempt may again follow that of another task, and each of the two may last as long.
const UNANSWERED_CONFIRMATION: Duration = Duration::from_millis(3 * (2_000 + 100) + 10);

/// On average, the task of one of this many requests stops being polled for a while.
const REQUESTS_PER_STALL: u32 = 50;

/// The options of one acquisition.
#[derive(Debug, Clone)]
pub(super) struct Request {
    /// The label of the acquisition, in the log and at the server.
    pub(super) label: String,
    pub(super) options: LockOptions,
    /// `None`: the client acquires the lock only if it is free.
    pub(super) wait: Option<Duration>,
    /// `Some(since)` if only a fault or another client may end the hold: it is renewed, and its task is always polled.
    pub(super) lasts: Option<Instant>,
    pub(super) lease: Duration,
    pub(super) at_least: Duration,
    pub(super) is_fixed: bool,
    pub(super) waits_for_replicas: bool,
    /// Whether its task stops being polled for a while.
    pub(super) stalls: bool,
}

/// A lock, or a part of one, such as the permits of a semaphore.
pub(super) trait Acquire: Sync {
    type Guard: Send;

    /// Without a wait, acquires the lock only if it is free.
    fn acquire(
        &self,
        wait: Option<Duration>,
    ) -> impl Future<Output = Result<Option<Self::Guard>, AcquireError>> + Send;

    /// Whether the latest acquire has made a further call with a wait of zero, which has [its own limit](SHORTEST_WAIT).
    fn has_added_a_wait_of_zero(&self) -> bool {
        false
    }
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
        let lease = self.world.allowed(lease);
        let mut options = LockOptions::default().label(&label).lease(lease);
        let is_fixed = self.one_in(10);
        if is_fixed {
            options = options.fixed(lease);
        }
        let at_least = if self.one_in(10) { lease / 4 } else { Duration::ZERO };
        options = options.hold_at_least(at_least);
        let waits_for_replicas = self.world.replicated().is_some() && self.one_in(5);
        if waits_for_replicas {
            options = options.wait_replicas(self.random.u32(1..=2), REPLICAS_WITHIN);
        }
        let stalls = self.one_in(REQUESTS_PER_STALL);
        let lasts = (!is_fixed && !stalls).then(Instant::now);
        let wait = self.one_of_or_busy(&[0, 50, 500, 5_000, 20_000], 5_000);
        let wait = (!self.one_in(10)).then_some(wait);
        Request {
            label,
            options,
            wait,
            lasts,
            lease,
            at_least,
            is_fixed,
            waits_for_replicas,
            stalls,
        }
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
        let mut stalled = Duration::ZERO;
        let acquired = if request.stalls {
            let (polls, span) = (self.random.u32(1..6), self.one_of(&[10, 400, 3_000, 12_000]));
            log!(self.world, "{label}: is not polled for {span:?} after {polls} polls");
            let on_stall = || self.world.checker.stalls(label, span);
            let acquired;
            (acquired, stalled) = stall(polls, span, lock.acquire(*wait), on_stall).await;
            Some(acquired)
        } else {
            self.run_or_drop(lock.acquire(*wait)).await
        };
        let Some(acquired) = acquired else {
            log!(self.world, "{label}: drops its request after {:?}", since.elapsed());
            self.world.checker.gave_up(label);
            return None;
        };
        let frozen = self.process.time_frozen() - frozen_before;
        let took = since.elapsed().saturating_sub(frozen + stalled);
        if let Some(wait) = wait {
            let late = frozen + stalled + self.world.checker.suspended_since(since);
            let grace = late.min(LATE_REPLY * self.late_replies());
            let added = SHORTEST_WAIT * u32::from(lock.has_added_a_wait_of_zero());
            self.world.checker.case(Promise::Timeout).fails_if(
                took > self.longest_wait(request, *wait, since) + added + grace,
                format_args!("{label} waited for {took:?} instead of {wait:?}"),
            );
        }
        match &acquired {
            Ok(Some(_)) => {}
            Ok(None) => log!(self.world, "{label}: the lock is not free"),
            Err(error) => log!(self.world, "{label}: {error}"),
        }
        if stalled.is_zero() {
            self.check_result(request, since, acquired.as_ref().err());
        }
        let guard = acquired.ok().flatten();
        if guard.is_none() {
            self.world.checker.gave_up(label);
        }
        guard
    }

    fn check_result(&self, request: &Request, since: Instant, error: Option<&AcquireError>) {
        let (checker, label) = (&self.world.checker, &request.label);
        let left = request.wait.map(|wait| wait.saturating_sub(since.elapsed()));
        checker.acquire_ended(label, since, error);
        // A lock of several parts may time out on another one.
        if !matches!(self.world.primitive, Primitive::MultiLock | Primitive::QuorumLock)
            && request.wait.is_some_and(|wait| checker.was_granted_since(label, since + wait))
        {
            checker.grant_met(label, since, error);
        }
        // The calls that lengthen a fixed lease or ask the replicas have limits of their own, and so have those of a
        // quorum lock.
        let has_one_limit = !request.is_fixed
            && !request.waits_for_replicas
            && self.world.primitive != Primitive::QuorumLock;
        if let Some((left, error)) = left.zip(error).filter(|_| has_one_limit) {
            checker.wait_ended(label, left, error);
        }
    }

    /// How many late replies can come on top of the usual grace period. A multi-lock can wake up late when its wait ends,
    /// and again when its overtime ends. With a quarantine, the first reply counts against the overtime.
    fn late_replies(&self) -> u32 {
        match (self.world.primitive == Primitive::MultiLock, self.world.quarantine) {
            (false, _) => 0,
            (true, Some(_)) => 1,
            (true, None) => 2,
        }
    }

    fn longest_wait(&self, request: &Request, wait: Duration, since: Instant) -> Duration {
        let confirmation = match request.waits_for_replicas {
            false => Duration::ZERO,
            true if self.world.checker.calls_hit(&request.label, since) => UNANSWERED_CONFIRMATION,
            true => CONFIRMATION,
        };
        confirmation + HOLDER_QUERY + if wait.is_zero() { SHORTEST_WAIT } else { wait }
    }
}

/// Polls a future `polls` times, leaves it alone for `span`, and then runs it to its end. Also returns how long it was
/// left alone.
pub(super) async fn stall<F: Future>(
    polls: u32,
    span: Duration,
    future: F,
    on_stall: impl FnOnce(),
) -> (F::Output, Duration) {
    let mut future = Box::pin(future);
    if let Some(output) = drop_after(polls, &mut future).await {
        return (output, Duration::ZERO);
    }
    on_stall();
    let since = Instant::now();
    sleep(span).await;
    let stalled = since.elapsed();
    (future.await, stalled)
}
