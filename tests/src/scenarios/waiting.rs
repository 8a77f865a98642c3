//! Waiting for a lock that somebody else holds.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold_runtime::{AcquireError, LockOptions};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::{Hold, LEASE, Lock, Rig, eventually};
use crate::units::{MS, SECOND};

/// How much earlier than expected a lease may end. It ends by the server's clock, which the system may adjust.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(20);

/// Acquires a lock in a new task. The task returns the hold and the time.
pub fn waiter(lock: &Lock) -> JoinHandle<(Hold, Instant)> {
    let lock = lock.clone();
    tokio::spawn(async move { (lock.acquire().await, Instant::now()) })
}

/// Waits until the lock has `length` waiters.
pub async fn queue_has(lock: &Lock, length: u64) {
    eventually("the queue has this length", async || lock.queue().await.length == length).await;
}

/// Waiters in a queue, which release the lock as soon as they have it.
#[derive(Debug)]
pub struct Line {
    waiters: JoinSet<()>,
    served: Arc<Mutex<Vec<(u64, Instant)>>>,
}

/// Adds `count` waiters to the queue, one after the other. They use the given locks in turn.
pub async fn line_up(locks: &[&Lock], count: u64) -> Line {
    let mut line = Line { waiters: JoinSet::new(), served: Arc::default() };
    let before = locks[0].queue().await.length;
    for (number, lock) in (0..count).zip(locks.iter().cycle().copied().cloned()) {
        let (served, first) = (line.served.clone(), locks[0]);
        line.waiters.spawn(async move {
            let hold = lock.acquire_within(3600 * SECOND).await.expect("it is granted");
            served.lock().expect("no panic inside").push((number, Instant::now()));
            hold.release().await;
        });
        queue_has(first, before + number + 1).await;
    }
    line
}

impl Line {
    /// Waits until all have released the lock. Returns their numbers and times, in the order in which they got it.
    pub async fn served(self) -> Vec<(u64, Instant)> {
        self.waiters.join_all().await;
        std::mem::take(&mut *self.served.lock().expect("no panic inside"))
    }

    /// Waits until all have released the lock. Returns the times when they got it.
    ///
    /// # Panics
    /// If they did not get it in order of arrival.
    pub async fn served_in_order(self) -> Vec<Instant> {
        let (numbers, times): (Vec<_>, Vec<_>) = self.served().await.into_iter().unzip();
        assert!(numbers.is_sorted(), "served out of order: {numbers:?}");
        times
    }
}

/// The holder never releases the lock.
pub async fn waiter_acquires_when_the_lease_ends(rig: &Rig) {
    let (holder, lock) =
        (rig.lock_with(LockOptions::default().fixed(LEASE)).await, rig.lock().await);
    let start = Instant::now();
    let silent = holder.acquire().await;
    let (hold, granted) = waiter(&lock).await.unwrap();
    let took = granted - start;
    assert!(took + CLOCK_TOLERANCE >= LEASE && took <= LEASE + rig.slack(), "{took:?}");
    assert!(!silent.is_held());
    hold.release().await;
}

/// The release wakes a waiter in the same client or in another one.
pub async fn waiter_acquires_after_the_release(rig: &Rig) {
    let (lock, other) = (rig.lock().await, rig.lock().await);
    for next in [lock.clone(), lock.client().lock(), other] {
        let hold = lock.acquire().await;
        let waiting = waiter(&next);
        queue_has(&lock, 1).await;
        sleep(100 * MS).await;
        assert!(!waiting.is_finished());
        let released = Instant::now();
        hold.release().await;
        let (hold, granted) = waiting.await.unwrap();
        assert!(granted - released < rig.slack(), "{:?}", granted - released);
        hold.release().await;
    }
}

/// The wait is not polled for a while, as in a `select!` loop.
pub async fn interrupted_wait_keeps_its_place(rig: &Rig) {
    let (holder, lock) = (rig.lock().await, rig.lock().await);
    let hold = holder.acquire().await;
    let mut waiting = pin!(lock.acquire_within(60 * SECOND));
    tokio::select! {
        biased;
        _ = &mut waiting => panic!("the wait ended while the lock was held"),
        () = queue_has(&holder, 1) => {}
    }
    let place = holder.waiters().await;
    assert_eq!(place.len(), 1);
    assert!(timeout(100 * MS, &mut waiting).await.is_err());
    assert_eq!(holder.waiters().await, place);
    hold.release().await;
    waiting.await.unwrap().release().await;
}

/// A try on a busy lock returns no guard, and leaves no waiter.
pub async fn tries_never_queue(rig: &Rig) {
    let (holder, lock) = (rig.lock().await, rig.lock().await);
    let hold = holder.acquire().await;
    for _ in 0..10 {
        assert!(lock.try_acquire().await.unwrap().is_none());
    }
    assert!(lock.waiters().await.is_empty());
    hold.release().await;
}

/// The waiter leaves the queue, and its error names the holder.
pub async fn wait_ends_in_time(rig: &Rig) {
    const LEAVE_TIMEOUT: Duration = Duration::from_millis(250);
    let (holder, lock) = (rig.lock().await, rig.lock().await);
    let hold = holder.acquire().await;
    // The error can only name the holder if the first reply arrives within the wait.
    let wait = rig.slack().max(200 * MS);
    for (lock, wait) in [(&lock, Duration::ZERO), (&lock, wait), (&holder, wait)] {
        let start = Instant::now();
        let error = lock.acquire_within(wait).await.expect_err("it is held");
        let took = start.elapsed();
        let AcquireError::TimedOut { position, holder: found, held_by_this_session, .. } = error
        else {
            panic!("{error:?}")
        };
        assert!(took >= wait && took < wait + rig.slack(), "{took:?}");
        if found.is_none() && !wait.is_zero() {
            // A stalled machine has delayed the reply, so the waiter leaves in the background.
            assert!(took >= wait + LEAVE_TIMEOUT, "no holder is named after {took:?}");
            queue_has(lock, 0).await;
        } else if !wait.is_zero() {
            assert_eq!(position, Some(0));
            assert_eq!(found.unwrap().trace.to_string(), hold.trace());
            assert_eq!(held_by_this_session, std::ptr::eq(lock, &holder));
        }
        assert!(lock.waiters().await.is_empty());
    }
    hold.release().await;
    lock.try_acquire().await.unwrap().expect("it is free").release().await;
}

/// One subscription serves all names and tasks of a client.
pub async fn client_waits_for_many_locks_at_once(rig: &Rig) {
    let (holder, client) = (rig.client().await, rig.client().await);
    let names = ["a", "b", "c", "d", "e"];
    let mut holds = Vec::new();
    for name in names {
        holds.push(holder.lock_with(name, LockOptions::default()).acquire().await);
    }
    let mut waiting = JoinSet::new();
    for name in names {
        let lock = client.lock_with(name, LockOptions::default());
        let waiter = lock.clone();
        waiting.spawn(async move { waiter.acquire().await.release().await });
        queue_has(&lock, 1).await;
    }
    if rig.has_messages() {
        assert_eq!(rig.inboxes().await, 2, "one for each client");
    } else {
        eventually("clients that poll have no subscription", async || rig.inboxes().await == 0)
            .await;
    }
    for hold in holds {
        hold.release().await;
    }
    timeout(rig.slack(), waiting.join_all()).await.expect("all are woken");
}

/// The holders never release, so each waiter waits for the lease before it.
pub async fn silent_holders_follow_in_order_of_arrival(rig: &Rig) {
    let first = rig.lock().await;
    let hold = first.acquire().await;
    let mut waiting = Vec::new();
    for number in 1..=3 {
        waiting.push(waiter(&rig.lock_with(LockOptions::default().fixed(LEASE)).await));
        queue_has(&first, number).await;
    }
    let released = Instant::now();
    hold.release().await;
    let (mut silent, mut last) = (Vec::new(), Instant::now() - LEASE);
    for (leases, waiting) in (0..).zip(waiting) {
        let (hold, granted) = waiting.await.unwrap();
        // Any grant may be seen late, so only the time since the release shows one that is early.
        let (since, after) = (granted - released, granted - last);
        assert!(since + CLOCK_TOLERANCE >= LEASE * leases, "{since:?}");
        assert!(after <= LEASE + rig.slack(), "{after:?}");
        silent.push(hold);
        last = granted;
    }
}

/// Each release hands the lock to the waiter that came first.
pub async fn waiters_acquire_in_order_of_arrival(rig: &Rig) {
    let locks = [rig.lock().await, rig.lock().await, rig.lock().await];
    let hold = locks[0].acquire().await;
    let line = line_up(&locks.each_ref(), 8).await;
    hold.release().await;
    assert_eq!(line.served_in_order().await.len(), 8);
}

/// The queue shows the waiters' labels, positions and waiting times.
pub async fn queue_shows_who_waits(rig: &Rig) {
    let (lock, client) = (rig.lock().await, rig.client().await);
    let hold = lock.acquire().await;
    let mut waiting = Vec::new();
    for label in ["first", "second"] {
        waiting.push(waiter(&client.lock_with("lock", LockOptions::default().label(label))));
        queue_has(&lock, waiting.len() as u64).await;
        sleep(SECOND / 10).await;
    }
    let waiters = lock.queue().await.waiters;
    let labels: Vec<_> = waiters.iter().map(|waiter| (waiter.position, &*waiter.label)).collect();
    assert_eq!(labels, [(0, "first"), (1, "second")]);
    assert!(waiters.iter().all(|waiter| waiter.alive && waiter.pid == rig.pid()));
    let [first, second] = [&waiters[0], &waiters[1]].map(|waiter| waiter.waiting_for);
    assert!(
        second + CLOCK_TOLERANCE >= SECOND / 10 && first + CLOCK_TOLERANCE >= second + SECOND / 10
    );
    hold.release().await;
    for waiting in waiting {
        waiting.await.unwrap().0.release().await;
    }
}

/// The error contains the remaining time of the current hold.
pub async fn full_queue_refuses_newcomers(rig: &Rig) {
    let lock = rig.lock_with(LockOptions::default().max_waiters(2)).await;
    let hold = lock.acquire().await;
    let line = line_up(&[&lock], 2).await;
    let start = Instant::now();
    let refused = lock.acquire_within(60 * SECOND).await;
    let Err(AcquireError::Saturated { retry_after, .. }) = refused else { panic!("{refused:?}") };
    assert!(start.elapsed() < rig.slack());
    assert!(retry_after > 15 * SECOND && retry_after <= 30 * SECOND, "{retry_after:?}");
    hold.release().await;
    line.served_in_order().await;
}

/// Only one task holds the lock at a time, every task gets it, and the tokens grow.
pub async fn hundred_tasks_take_turns(rig: &Rig) {
    let mut tasks = JoinSet::new();
    let last = Arc::new(Mutex::new((None, false)));
    for _ in 0..10 {
        let client = rig.client().await;
        for _ in 0..10 {
            let (lock, last) = (client.lock(), last.clone());
            tasks.spawn(async move {
                let hold = lock.acquire().await;
                {
                    let (token, held) = &mut *last.lock().unwrap();
                    assert!(!std::mem::replace(held, true), "two tasks hold the lock");
                    assert!(hold.token.is_none() || hold.token > *token, "a token did not grow");
                    *token = hold.token;
                }
                sleep(MS).await;
                last.lock().unwrap().1 = false;
                hold.release().await;
            });
        }
    }
    while let Some(ended) = tasks.join_next().await {
        ended.unwrap();
    }
}
