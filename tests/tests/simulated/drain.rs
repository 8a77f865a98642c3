//! A drain ends the waits of a session, and lets its holders finish.

use std::time::Duration;

use leasehold_latch::{Latch, LatchError};
use leasehold_leader::Role;
use leasehold_multi_lock::MultiLock;
use leasehold_mutex::Mutex;
use leasehold_runtime::{AcquireError, DrainError, Event, LockOptions, LostReason, Owner};
use leasehold_rwlock::RwLock;
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::client::{HAND_OVER, assert_after, play, spawn};

/// Returns when the drain has begun.
async fn drain(client: &Client, within: Duration) -> JoinHandle<Result<(), DrainError>> {
    let session = client.session().clone();
    let drain = spawn(client, async move { session.drain(within).await });
    sleep(HAND_OVER).await;
    drain
}

/// Checks that later calls repeat the error of a drain that has given up.
async fn assert_stays_failed(rig: &Rig, client: &Client, error: &DrainError) {
    let shutdown = client.session().shutdown(SECOND).await.unwrap_err();
    assert_eq!(shutdown.unanswered, error.guards + error.unanswered);
    assert_eq!(client.session().drain(SECOND).await.as_ref(), Err(error));
    rig.forget(client);
}

fn is_closed<T>(result: &Result<T, AcquireError>) -> bool {
    matches!(result, Err(AcquireError::Closed { .. }))
}

#[test]
fn holder_keeps_its_lock_until_it_has_finished() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let next = waiter(&rig.lock().await);
        let drain = drain(lock.client(), HOUR).await;
        sleep(50 * SECOND).await;
        assert!(hold.is_held() && !next.is_finished() && !drain.is_finished());

        let start = Instant::now();
        drop(hold);
        drain.await.unwrap().unwrap();
        assert_after(start, Instant::now(), Duration::ZERO);
        assert_after(start, next.await.unwrap().1, Duration::ZERO);
        assert_eq!(lock.client().reported(|_| true), 0);
    });
}

#[test]
fn idle_session_drains_at_once() {
    play(Kind::Mutex, async |rig| {
        let lock = rig.lock().await;
        let start = Instant::now();
        lock.client().session().drain(Duration::MAX).await.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO);
        assert!(is_closed(&lock.try_acquire().await));
        lock.client().session().shutdown(SECOND).await.unwrap();
    });
}

#[test]
fn deadline_stops_guards_and_keeps_their_locks() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock().await;
        let next = rig.lock().await;
        let hold = lock.acquire().await;
        let next = waiter(&next);
        let error = lock.client().session().drain(15 * SECOND).await.unwrap_err();
        assert_eq!((error.guards, error.unanswered), (1, 0));
        assert_eq!(hold.lost().await, LostReason::Shutdown);
        assert_eq!(lock.client().reported(|it| matches!(it, Event::StopRequested { .. })), 1);
        assert_stays_failed(rig, lock.client(), &error).await;
        sleep(40 * SECOND).await; // longer than the lease
        assert!(!hold.is_held() && !next.is_finished());
        let start = Instant::now();
        drop(hold);
        assert_after(start, next.await.unwrap().1, Duration::ZERO);
    });
}

#[test]
fn deadline_releases_no_member_of_a_multi_lock() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let [a, b] = ["a", "b"].map(|name| Mutex::new(client.session(), name).unwrap());
        let guard = client.run(MultiLock::of(&a).and(&b).acquire()).await.unwrap();
        let error = client.session().drain(SECOND).await.unwrap_err();
        assert_eq!(error.guards, 2);
        assert_stays_failed(rig, &client, &error).await;
        sleep(5 * MINUTE).await;
        assert!(a.is_locked().await.unwrap() && b.is_locked().await.unwrap());
        drop(guard);
        sleep(SECOND).await;
        assert!(!a.is_locked().await.unwrap() && !b.is_locked().await.unwrap());
    });
}

#[test]
fn waits_end_and_uncollected_grants_are_released() {
    play(Kind::FairLock, async |rig| {
        let lock = rig.lock().await;
        let client = lock.client();
        let hold = lock.acquire().await;
        let waiters: Vec<_> = (0..2_000).map(|_| spawn(client, lock.fair().acquire())).collect();
        let free = client.lock_with("free", LockOptions::default());
        let keeping = free.fair().clone().keep_turn(HOUR).unwrap();
        let place = client.run(keeping.enqueue()).await.unwrap();

        let drain = drain(client, HOUR).await;
        for waiter in waiters {
            assert!(waiter.is_finished() && is_closed(&waiter.await.unwrap()));
        }
        assert!(!free.is_locked().await);
        queue_has(&lock, 0).await;
        hold.release().await;
        drain.await.unwrap().unwrap();
        assert!(is_closed(&place.acquire().await));
    });
}

#[test]
fn only_reentry_succeeds() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let drain = drain(lock.client(), HOUR).await;
        let other = lock.client().lock_with("other", LockOptions::default());
        for refused in [&other, &other.by(hold.owner()), &lock, &lock.by(&Owner::new())] {
            assert!(is_closed(&refused.acquire_within(SECOND).await));
        }
        let again = lock.by(hold.owner()).acquire_within(SECOND).await;
        hold.release().await;
        if matches!(rig.kind(), Kind::OnePermit | Kind::AllPermits) {
            assert!(is_closed(&again));
        } else {
            sleep(MINUTE).await;
            again.unwrap().release().await;
        }
        drain.await.unwrap().unwrap();
    });
}

#[test]
fn calls_that_continue_a_hold_outlast_the_start() {
    play(Kind::Write, async |rig| {
        let client = rig.client().await;
        let [a, b] = ["a", "b"].map(|name| RwLock::new(client.session(), name).unwrap());
        let outer = a.write().acquire().await.unwrap();
        let writer = b.write().acquire().await.unwrap();
        let reentry = a.write().by(outer.owner()).acquire();
        let (inner, reader, drain) =
            tokio::join!(reentry, b.downgrade(writer), drain(&client, HOUR));
        let writer = b.try_upgrade(reader.unwrap()).await.unwrap();
        for guard in [inner.unwrap(), outer, writer] {
            guard.release().await.unwrap();
        }
        drain.await.unwrap().unwrap();
    });
}

#[test]
fn reentry_that_would_wait_fails() {
    play(Kind::Write, async |rig| {
        let client = rig.client().await;
        let lock = RwLock::new(client.session(), "lock").unwrap();
        let readers = [lock.read().acquire().await.unwrap(), lock.read().acquire().await.unwrap()];
        let drain = drain(&client, HOUR).await;
        assert!(is_closed(&lock.write().by(readers[0].owner()).acquire().await));
        drop(readers);
        drain.await.unwrap().unwrap();
    });
}

#[test]
fn roles_stop_and_latches_still_count() {
    play(Kind::Mutex, async |rig| {
        let lock = rig.lock().await;
        let client = lock.client();
        let hold = lock.acquire().await;
        let role = Role::new(client.session(), "role").unwrap();
        let leader = spawn(client, async move { role.run(|_| sleep(HOUR)).await });
        let latch = Latch::new(client.session(), "latch").unwrap();
        latch.arm(1).await.unwrap();
        sleep(SECOND).await;

        let (waited, drain) = tokio::join!(latch.wait_within(HOUR), drain(client, HOUR));
        assert!(matches!(waited, Err(LatchError::Closed)));
        leader.await.unwrap().unwrap_err();
        latch.count_down_as("job").await.unwrap();
        hold.release().await;
        drain.await.unwrap().unwrap();
        rig.lose_data().await; // The latch would outlast the test.
    });
}

#[test]
fn shutdown_cuts_a_drain_short() {
    play(Kind::Mutex, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let drain = drain(lock.client(), HOUR).await;
        lock.client().session().shutdown(SECOND).await.unwrap();
        assert!(!hold.is_held() && !lock.is_locked().await);
        assert_eq!(drain.await.unwrap().unwrap_err().guards, 1);
    });
}

#[test]
fn unanswered_release_is_reported() {
    play(Kind::Mutex, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        rig.stop();
        drop(hold);
        let error = lock.client().session().drain(SECOND).await.unwrap_err();
        assert_eq!((error.guards, error.unanswered), (0, 1));
        rig.start_again();
        assert_stays_failed(rig, lock.client(), &error).await;
    });
}

#[test]
fn deadline_releases_no_member_in_another_session() {
    play(Kind::Mutex, async |rig| {
        let drained = rig.client_with(|session| session.named("drained")).await;
        let open = rig.client_with(|session| session.named("open")).await;
        let a = Mutex::new(drained.session(), "a").unwrap();
        let b = Mutex::new(open.session(), "b").unwrap();
        let guard = MultiLock::of(&a).and(&b).acquire().await.unwrap();
        let error = drained.session().drain(SECOND).await.unwrap_err();
        assert_stays_failed(rig, &drained, &error).await;
        sleep(5 * MINUTE).await;
        assert!(!guard.is_held() && b.is_locked().await.unwrap());
        drop(guard);
        sleep(SECOND).await;
        assert!(!b.is_locked().await.unwrap());
    });
}
