//! Jobs run in the order in which they were submitted: by the first polls of one task, or by `enqueue`.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_fair_lock::{AcquireError, FairLock, LockOptions};
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Kind, Lock, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

const FAIR: &[Kind] = &[Kind::FairLock];

async fn burst_runs_in_order(lock: &Lock, jobs: u32) {
    let ran = Mutex::new(Vec::new());
    let job = async |number| {
        let hold = lock.acquire_within(600 * SECOND).await.unwrap();
        ran.lock().unwrap().push(number);
        hold.release().await;
    };
    join_all((0..jobs).map(job)).await;
    let ran = ran.into_inner().unwrap();
    assert!(ran.is_sorted(), "{ran:?}");
}

/// The first burst finds no connection and no scripts. The last one has more calls than are on their way at a time.
#[test]
fn calls_of_one_task_keep_their_order() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock().await;
        for jobs in [300, 2, 4, 5, 34, 1200] {
            burst_runs_in_order(&lock, jobs).await;
        }
    });
}

#[test]
fn acquire_does_not_overtake_a_release() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock().await;
        for _ in 0..3 {
            let hold = lock.acquire().await;
            let ((), next) = tokio::join!(biased; hold.release(), lock.try_acquire());
            next.unwrap().expect("it is free").release().await;
        }
    });
}

/// The first call leaves alone, and the others are sorted into groups.
#[test]
fn groups_keep_the_order_of_acquires_and_releases() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock().await;
        for _ in 0..3 {
            let hold = lock.acquire().await;
            let try_it = || lock.try_acquire();
            let (first, before, (), after) =
                tokio::join!(biased; try_it(), try_it(), hold.release(), try_it());
            assert!(first.unwrap().is_none() && before.unwrap().is_none());
            after.unwrap().expect("it is free").release().await;
        }
    });
}

/// The places are awaited in the reverse order.
#[test]
fn places_are_served_as_they_were_taken() {
    simulated(FAIR, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let taken = other.client().run(join_all((0..5).map(|_| other.fair().enqueue()))).await;
        let mut places: Vec<_> = taken.into_iter().map(Result::unwrap).collect();
        let shown: Vec<_> = places.iter().map(|place| place.position().now()).collect();
        assert_eq!(shown, [0, 1, 2, 3, 4].map(Some));
        drop(places.remove(1));
        sleep(60 * SECOND).await;
        assert_eq!((places[3].position().now(), lock.queue().await.length), (Some(3), 4));

        let tasks = places.into_iter().rev().map(|place| {
            let client = other.client().clone();
            tokio::spawn(async move { client.run(place.acquire()).await.unwrap().fencing_token() })
        });
        let tasks: Vec<_> = tasks.collect();
        hold.release().await;
        let tokens: Vec<_> = join_all(tasks).await.into_iter().map(Result::unwrap).collect();
        assert!(tokens.iter().rev().is_sorted(), "{tokens:?}");
    });
}

/// The lock is handed over, or was free.
#[test]
fn grant_that_nobody_awaits_is_not_renewed() {
    simulated(FAIR, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for is_busy in [true, false] {
            let hold = if is_busy { Some(lock.acquire().await) } else { None };
            let place = other.client().run(other.fair().enqueue()).await.unwrap();
            let (next, start) = (waiter(&lock), Instant::now());
            drop(hold);
            let (next, granted) = next.await.unwrap();
            assert!((granted - start).abs_diff(2 * SECOND) < 20 * MS, "{:?}", granted - start);
            assert_eq!(place.position().now(), None);

            let (client, position) = (other.client().clone(), place.position());
            let late = tokio::spawn(async move { client.run(place.acquire()).await });
            queue_has(&lock, 1).await;
            assert_eq!(position.now(), Some(0));
            next.release().await;
            assert!(late.await.unwrap().unwrap().is_held());
            other.client().is_idle().await;
        }
    });
}

/// The session's own checks grant most of them, with the full lease.
#[test]
fn each_unawaited_place_costs_a_grant_lease() {
    simulated(FAIR, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let _places = other.client().run(join_all((0..5).map(|_| other.fair().enqueue()))).await;
        let (next, start) = (waiter(&lock), Instant::now());
        hold.release().await;
        let (_next, granted) = next.await.unwrap();
        assert!((granted - start).abs_diff(10 * SECOND) < 100 * MS, "{:?}", granted - start);
    });
}

#[test]
fn grant_that_is_awaited_in_time_is_renewed() {
    simulated(FAIR, async |rig| {
        let lock = rig.lock().await;
        let place = lock.client().run(lock.fair().enqueue()).await.unwrap();
        sleep(1500 * MS).await;
        let guard = lock.client().run(place.acquire_within(Duration::ZERO)).await.unwrap();
        sleep(100 * SECOND).await;
        lock.client().run(guard.release()).await.unwrap();
    });
}

#[test]
fn missed_place_gets_one_full_attempt() {
    simulated(FAIR, async |rig| {
        let lock = rig.lock().await;
        let place = lock.client().run(lock.fair().enqueue()).await.unwrap();
        sleep(3 * SECOND).await;
        assert!(!lock.is_locked().await);
        assert!(lock.client().run(place.acquire_within(Duration::ZERO)).await.unwrap().is_held());
    });
}

#[test]
fn dropped_place_releases_its_grant() {
    simulated(FAIR, async |rig| {
        let lock = rig.lock().await;
        let place = lock.client().run(lock.fair().enqueue()).await.unwrap();
        assert!(lock.is_locked().await);
        drop(place);
        sleep(10 * MS).await;
        assert!(!lock.is_locked().await);
    });
}

#[test]
fn place_fails_as_an_acquire_does() {
    simulated(FAIR, async |rig| {
        let (lock, client) = (rig.lock().await, rig.client().await);
        let options = LockOptions::default().max_waiters(1);
        let other = FairLock::with_options(client.session(), "lock", options).unwrap();
        let _hold = lock.acquire().await;
        let failures = async {
            let place = other.enqueue().await.unwrap();
            assert!(matches!(other.enqueue().await, Err(AcquireError::Saturated { .. })));
            sleep(60 * SECOND).await;
            let start = Instant::now();
            let late = place.acquire().await;
            assert!(matches!(late, Err(AcquireError::TimedOut { position: Some(0), .. })));
            assert!(start.elapsed().abs_diff(5 * SECOND) < 10 * MS, "{:?}", start.elapsed());

            let place = other.enqueue().await.unwrap();
            other.cancel(|_| true).await.unwrap();
            assert!(matches!(place.acquire().await, Err(AcquireError::Cancelled { .. })));

            let place = other.enqueue().await.unwrap();
            client.session().shutdown(SECOND).await.unwrap();
            assert_eq!(place.position().now(), None);
            assert!(matches!(place.acquire().await, Err(AcquireError::Closed { .. })));
        };
        client.run(failures).await;
    });
}
