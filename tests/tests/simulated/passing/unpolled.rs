//! Tasks of a passing mutex that are not polled.

use std::pin::Pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_mutex::{AcquireError, LockOptions, Mutex};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::join;
use tokio::time::{Instant, sleep};

use super::{contended, passing};
use crate::client::{HAND_OVER, assert_after, play, spawn};

/// How long the others wait for a task that was woken.
const PATIENCE: Duration = Duration::from_millis(100);

fn polled_once<F: Future>(future: F) -> Pin<Box<F>> {
    let mut future = Box::pin(future);
    assert!(future.as_mut().now_or_never().is_none());
    future
}

/// The silent tasks come first, while the lock is free or another task has it.
#[test]
fn silent_tasks_delay_the_others_briefly() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        for (count, delay) in [(1, PATIENCE), (500, 2 * PATIENCE)] {
            for is_held in [false, true] {
                let lock = contended(&client).await;
                let guard = if is_held { Some(lock.acquire().await.unwrap()) } else { None };
                let silent: Vec<_> = (0..count).map(|_| polled_once(lock.acquire())).collect();
                drop(guard);
                let start = Instant::now();
                let guard = lock.acquire().await.unwrap();
                assert_after(start, Instant::now(), delay);
                guard.release().await.unwrap();
                drop(silent);
            }
        }
    });
}

#[test]
fn silent_task_returns_to_its_place() {
    play(Kind::Mutex, async |rig| {
        let lock = passing(&rig.client().await, LockOptions::default());
        let token = async || lock.acquire().await.unwrap().fencing_token();
        let (silent, second) = (polled_once(token()), polled_once(lock.acquire()));
        let others: Vec<_> = (0..5).map(|_| polled_once(token())).collect();
        let holding = async {
            let guard = second.await.unwrap();
            let mut silent = silent;
            assert!(silent.as_mut().now_or_never().is_none());
            let token = guard.fencing_token();
            drop(guard);
            [token, silent.await]
        };
        let (first_two, others) = join!(holding, join_all(others));
        assert!(first_two.iter().chain(&others).is_sorted_by(|a, b| a < b));
    });
}

/// The task is polled only twice a second, while another one always wants the lock.
#[test]
fn slow_task_does_not_starve() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = passing(&client, LockOptions::default());
        let mut slow = polled_once(lock.acquire_within(MINUTE));
        let eager = lock.clone();
        let eager = spawn(&client, async move {
            while let Ok(_guard) = eager.acquire().await {
                sleep(MS).await;
            }
        });
        let start = Instant::now();
        while slow.as_mut().now_or_never().map(Result::unwrap).is_none() {
            sleep(SECOND / 2).await;
        }
        assert!(start.elapsed() <= 2 * SECOND, "{:?}", start.elapsed());
        eager.abort();
    });
}

/// As with an ordinary waiter, other processes wait for a grant lease. Nobody held the lock, so it does not cool down.
#[test]
fn grant_is_not_kept_for_a_silent_task() {
    play(Kind::Mutex, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let lock = passing(&client, LockOptions::default().hold_at_least(MINUTE));
        let (silent, start) = (polled_once(lock.acquire()), Instant::now());
        sleep(SECOND).await;
        let theirs = Mutex::new(other.session(), "lock").unwrap().acquire().await.unwrap();
        assert_after(start, Instant::now(), 2 * SECOND);
        theirs.release().await.unwrap();
        drop(silent);
    });
}

#[test]
fn silent_release_or_try_blocks_nobody() {
    play(Kind::Mutex, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let lock = contended(&client).await;
        lock.acquire().await.unwrap().release().await.unwrap();
        let releasing = polled_once(lock.acquire().await.unwrap().release());
        let start = Instant::now();
        lock.acquire().await.unwrap().release().await.unwrap();
        assert!(start.elapsed() <= PATIENCE + HAND_OVER, "{:?}", start.elapsed());
        releasing.await.unwrap();

        let theirs = Mutex::new(other.session(), "lock").unwrap().acquire().await.unwrap();
        let trying = polled_once(lock.try_acquire());
        sleep(SECOND).await;
        theirs.release().await.unwrap();
        lock.acquire_within(HAND_OVER).await.unwrap().release().await.unwrap();
        assert!(trying.await.unwrap().is_none());
    });
}

#[test]
fn wait_behind_a_silent_task_ends_at_a_shutdown() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = passing(&client, LockOptions::default());
        let _guard = lock.acquire().await.unwrap();
        let (silent, next) = (polled_once(lock.acquire()), polled_once(lock.acquire()));
        let start = Instant::now();
        client.session().shutdown(SECOND).await.unwrap();
        for closed in [next.await, silent.await, lock.acquire().await] {
            assert!(matches!(closed, Err(AcquireError::Closed { .. })), "{closed:?}");
        }
        assert!(start.elapsed() <= HAND_OVER, "{:?}", start.elapsed());
    });
}

#[test]
fn late_task_gets_its_whole_fixed_lease() {
    play(Kind::Mutex, async |rig| {
        let lock = passing(&rig.client().await, LockOptions::default().fixed(2 * SECOND));
        let late = polled_once(lock.acquire());
        sleep(SECOND).await;
        let guard = late.await.unwrap();
        assert!(guard.remaining() > 1900 * MS, "{:?}", guard.remaining());
        guard.release().await.unwrap();
    });
}
