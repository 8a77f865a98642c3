//! A waiter of a fair lock never loses its turn silently, and `keep_turn` waits for one that is not being polled.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use leasehold_fair_lock::{AcquireError, Event, FairLock, LockOptions};
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

use crate::client::{assert_after, play, spawn};

fn plain(client: &Client, name: &str) -> FairLock {
    FairLock::with_options(client.session(), name, LockOptions::default().wait_forever()).unwrap()
}

fn keeping(client: &Client, name: &str) -> FairLock {
    plain(client, name).keep_turn(MINUTE).unwrap()
}

fn missed_turns(client: &Client) -> usize {
    client.reported(|event| matches!(event, Event::MissedTurn { .. }))
}

/// Four slow jobs of other accounts occupy the pool. Returns the order in which eight jobs of one account then run.
async fn order_in_a_busy_pool(client: &Client, lock: fn(&Client, &str) -> FairLock) -> Vec<u32> {
    let mut jobs = Vec::new();
    for other in ["a", "b", "c", "d"] {
        jobs.push((None, lock(client, other).enqueue().await.unwrap()));
    }
    for number in 1..=8 {
        jobs.push((Some(number), lock(client, "lock").enqueue().await.unwrap()));
    }
    let order = &Mutex::new(Vec::new());
    let pool = stream::iter(jobs).for_each_concurrent(4, |(number, place)| async move {
        let guard = place.acquire().await.unwrap();
        order.lock().unwrap().extend(number);
        sleep(3 * SECOND).await;
        guard.release().await.unwrap();
    });
    pool.await;
    order.lock().unwrap().clone()
}

#[test]
fn job_that_goes_to_the_back_is_reported() {
    play(Kind::FairLock, async |rig| {
        let client = rig.client().await;
        let order = client.run(order_in_a_busy_pool(&client, plain)).await;
        assert_eq!(order, [2, 3, 4, 5, 6, 7, 8, 1]);
        assert_eq!(missed_turns(&client), 1);
    });
}

#[test]
fn busy_pool_keeps_the_order() {
    play(Kind::FairLock, async |rig| {
        let client = rig.client().await;
        let order = client.run(order_in_a_busy_pool(&client, keeping)).await;
        assert_eq!(order, [1, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(client.reported(|_| true), 0);
    });
}

/// The turn outlasts the lease and the wait, and the guard still gets its full lease.
#[test]
fn unpolled_future_keeps_its_turn() {
    play(Kind::FairLock, async |rig| {
        let other = rig.lock().await;
        let client = rig.client().await;
        let options = LockOptions::default;
        for options in [options(), options().fixed(20 * SECOND), options().lease(300 * MS)] {
            let lock = FairLock::with_options(client.session(), "lock", options).unwrap();
            let hold = other.acquire().await;
            let mut acquire = Box::pin(client.run(lock.keep_turn(MINUTE).unwrap().acquire()));
            timeout(10 * MS, &mut acquire).await.unwrap_err();
            hold.release().await;
            sleep(59 * SECOND).await;
            assert!(other.try_acquire().await.unwrap().is_none());
            let guard = acquire.await.unwrap();
            sleep(19 * SECOND).await;
            client.run(guard.release()).await.unwrap();
        }
        assert_eq!(client.reported(|_| true), 0);
    });
}

#[test]
fn unpolled_future_reports_its_missed_turn() {
    play(Kind::FairLock, async |rig| {
        let other = rig.lock().await;
        for (lock, fails) in [(plain as fn(&Client, &str) -> FairLock, false), (keeping, true)] {
            let client = rig.client().await;
            let hold = other.acquire().await;
            let mut acquire = Box::pin(client.run(lock(&client, "lock").acquire()));
            timeout(10 * MS, &mut acquire).await.unwrap_err();
            hold.release().await;
            sleep(61 * SECOND).await;
            assert_eq!(matches!(acquire.await, Err(AcquireError::MissedTurn { .. })), fails);
            assert_eq!(missed_turns(&client), 1);
        }
    });
}

/// The lock is handed over, or was free.
#[test]
fn turn_ends_after_the_stated_time() {
    play(Kind::FairLock, async |rig| {
        let other = rig.lock().await;
        for is_busy in [true, false] {
            let client = rig.client().await;
            let hold = if is_busy { Some(other.acquire().await) } else { None };
            let lock = plain(&client, "lock").keep_turn(10 * SECOND).unwrap();
            let place = client.run(lock.enqueue()).await.unwrap();
            let start = Instant::now();
            drop(hold);
            let (next, granted) = waiter(&other).await.unwrap();
            assert_after(start, granted, 10 * SECOND);
            client.is_idle().await;

            let late = client.run(place.acquire()).await;
            assert!(matches!(late, Err(AcquireError::MissedTurn { .. })), "{late:?}");
            assert_eq!(missed_turns(&client), 1);
            assert_eq!(other.queue().await.length, 0);
            next.release().await;
        }
    });
}

#[test]
fn crash_delays_the_queue_by_a_grant_lease() {
    play(Kind::FairLock, async |rig| {
        let other = rig.lock().await;
        let client = rig.client().await;
        let hold = other.acquire().await;
        let _place = client.run(keeping(&client, "lock").enqueue()).await.unwrap();
        let next = waiter(&other);
        hold.release().await;
        sleep(20 * SECOND).await;
        assert!(!next.is_finished());
        rig.kill(&client);
        timeout(2 * SECOND + 10 * MS, next).await.unwrap().unwrap();
    });
}

#[test]
fn dropped_place_gives_up_its_turn() {
    play(Kind::FairLock, async |rig| {
        let other = rig.lock().await;
        let client = rig.client().await;
        let place = client.run(keeping(&client, "lock").enqueue()).await.unwrap();
        let next = waiter(&other);
        sleep(40 * SECOND).await;
        let start = Instant::now();
        drop(place);
        assert_after(start, next.await.unwrap().1, Duration::ZERO);
        assert_eq!(client.session().statistics().held, 0);
        assert_eq!(missed_turns(&client), 0);
    });
}

#[test]
fn frozen_waiter_reports_its_missed_turn() {
    play(Kind::FairLock, async |rig| {
        let other = rig.lock().await;
        for (lock, fails) in [(plain as fn(&Client, &str) -> FairLock, false), (keeping, true)] {
            let client = rig.client().await;
            let hold = other.acquire().await;
            let frozen = spawn(&client, lock(&client, "lock").acquire());
            queue_has(&other, 1).await;
            sleep(10 * MS).await;
            client.process().freeze();
            hold.release().await;
            let hold = other.acquire().await;
            client.process().thaw();
            sleep(SECOND).await;
            assert_eq!(missed_turns(&client), 1);
            assert_eq!(other.queue().await.length, u64::from(!fails));
            hold.release().await;
            let result = frozen.await.unwrap();
            assert_eq!(matches!(result, Err(AcquireError::MissedTurn { .. })), fails);
        }
    });
}

#[test]
fn quarantine_fails_a_waiter_and_keeps_later_turns() {
    play(Kind::FairLock, async |rig| {
        let client = rig.client_with(|session| session.quarantine(1, 5 * SECOND)).await;
        let lock = keeping(&client, "lock");
        assert!(matches!(client.run(lock.acquire()).await, Err(AcquireError::MissedTurn { .. })));
        sleep(6 * SECOND).await;
        let place = client.run(lock.enqueue()).await.unwrap();
        sleep(30 * SECOND).await;
        assert!(client.run(place.acquire()).await.unwrap().is_held());
        client.session().shutdown(SECOND).await.unwrap();
        rig.lose_data().await; // The marker would outlast the test.
    });
}

#[test]
fn overlong_time_is_refused() {
    play(Kind::FairLock, async |rig| {
        let error = plain(&rig.client().await, "lock").keep_turn(25 * HOUR).unwrap_err();
        assert!(error.to_string().contains("keep_turn"), "{error}");
    });
}

/// Its check may get the lock again before its claim has found the first grant expired.
#[test]
fn thawed_waiter_fails_although_the_lock_is_free() {
    play(Kind::FairLock, async |rig| {
        let other = rig.lock().await;
        for _ in 0..10 {
            let client = rig.client().await;
            let hold = other.acquire().await;
            let frozen = spawn(&client, keeping(&client, "lock").acquire());
            sleep(1500 * MS).await;
            client.process().freeze();
            hold.release().await;
            other.acquire().await.release().await;
            client.process().thaw();
            assert!(matches!(frozen.await.unwrap(), Err(AcquireError::MissedTurn { .. })));
            assert_eq!(missed_turns(&client), 1);
        }
    });
}

#[test]
fn turn_is_kept_while_a_fixed_lease_starts() {
    play(Kind::FairLock, async |rig| {
        let client = rig.client().await;
        let hold = rig.lock().await.acquire().await;
        let lock = client.lock_with("lock", LockOptions::default().fixed(20 * SECOND));
        let lock = lock.fair().clone().keep_turn(MINUTE).unwrap();
        let place = client.run(lock.enqueue()).await.unwrap();
        hold.release().await;
        sleep(10 * MS).await;
        let mut acquire = Box::pin(client.run(place.acquire()));
        assert!(leasehold_simulation::drop_after(1, &mut acquire).await.is_none());
        sleep(3 * SECOND).await;
        assert!(acquire.await.unwrap().is_held());
    });
}

/// A grant has the grant lease of the session that released the lock, which may be far shorter than the waiter's.
#[test]
fn waiter_with_long_grant_lease_keeps_its_turn() {
    play(Kind::FairLock, async |rig| {
        let other = rig.lock().await;
        let hold = other.acquire().await;
        let client = rig.client_with(|it| it.grant_lease(25 * SECOND)).await;
        let first = waiter(&client.lock());
        queue_has(&other, 1).await;
        let second = waiter(&rig.lock().await);
        queue_has(&other, 2).await;

        drop(hold);
        sleep(SECOND).await;
        assert!(first.is_finished() && !second.is_finished());
        assert_eq!(missed_turns(&client), 0);
    });
}
