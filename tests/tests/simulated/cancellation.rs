//! Dropped futures and the shutdown of a session leave nothing behind (I9, I20).

use leasehold_runtime::{AcquireError, AdoptError, LockOptions, LostReason};
use leasehold_simulation::drop_after;
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

/// How many different moments [`interrupted`] has.
const MOMENTS: u32 = 20;

/// Runs a future up to one of its first await points, or for a few milliseconds, and then drops it.
async fn interrupted<F: Future>(moment: u32, future: F) -> Option<F::Output> {
    match moment % 2 {
        0 => timeout(MS * (moment / 2), future).await.ok(),
        _ => drop_after(moment / 2 + 1, future).await,
    }
}

/// This tries a free lock, and one that its holder is just releasing. Another client can then acquire it at
/// once.
#[test]
fn acquire_can_be_dropped_at_any_moment() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let (mut granted, mut dropped) = (0, 0);
        for held_for in [0, 1, 3, 6] {
            for moment in 0..MOMENTS {
                let hold = other.acquire().await;
                let releasing = tokio::spawn(async move {
                    sleep(MS * held_for).await;
                    hold.release().await;
                });
                match interrupted(moment, lock.acquire_within(60 * SECOND)).await {
                    Some(hold) => {
                        hold.unwrap().release().await;
                        granted += 1;
                    }
                    None => dropped += 1,
                }
                releasing.await.unwrap();
                let start = Instant::now();
                other.acquire().await.release().await;
                assert!(start.elapsed() < 10 * MS, "{moment}: {:?}", start.elapsed());
            }
        }
        assert!(granted > 10 && dropped > 10, "{granted} granted, {dropped} dropped");
        lock.client().is_idle().await;
    });
}

#[test]
fn release_can_be_dropped_at_any_moment() {
    simulated(Kind::ALL, async |rig| {
        let lock = rig.lock().await;
        drop(lock.acquire().await);
        drop(lock.acquire().await.try_release());
        for moment in 0..MOMENTS {
            lock.client().is_idle().await;
            assert!(!lock.is_locked().await, "before moment {moment}");
            let hold = lock.acquire().await;
            drop(interrupted(moment, hold.try_release()).await);
        }
    });
}

/// Afterwards, the hold is either released, or still available to its owner.
#[test]
fn adoption_can_be_dropped_at_any_moment() {
    simulated(Kind::ALL, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for moment in 0..MOMENTS {
            let owner = lock.acquire().await.detach();
            if let Some(adopted) = interrupted(moment, other.adopt(&owner)).await {
                adopted.unwrap().release().await;
            }
            other.client().is_idle().await;
            match (lock.holders().await.len(), lock.adopt(&owner).await) {
                (1, Ok(hold)) => hold.release().await,
                (0, Err(AdoptError::Lost(_))) => {}
                other => panic!("{other:?}"),
            }
        }
    });
}

/// The acquire and its cancellation reach the server after the outage.
#[test]
fn acquire_dropped_in_an_outage_is_undone() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for outage in [SECOND, 5 * SECOND, 20 * SECOND] {
            rig.silence(lock.client(), outage);
            assert!(timeout(SECOND / 2, lock.acquire_within(60 * SECOND)).await.is_err());
            sleep(outage - SECOND / 2).await;
            let start = Instant::now();
            other.acquire().await.release().await;
            assert!(start.elapsed() < SECOND, "{:?}", start.elapsed());
            lock.client().is_idle().await;
        }
    });
}

/// The session holds a lock, waits for another one, and has just dropped a third guard.
#[test]
fn shutdown_releases_everything() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (leaving, staying) = (rig.client().await, rig.client().await);
        let [held, awaited, dropped] = ["held", "awaited", "dropped"].map(|name| {
            [&leaving, &staying].map(|client| client.lock_with(name, LockOptions::default()))
        });
        let hold = held[0].acquire().await;
        let next = waiter(&held[1]);
        let other = awaited[1].acquire().await;
        let waits = awaited[0].clone();
        let waits = tokio::spawn(async move { waits.acquire_within(60 * SECOND).await });
        queue_has(&held[1], 1).await;
        queue_has(&awaited[1], 1).await;
        drop(dropped[0].acquire().await);

        let start = Instant::now();
        leaving.run(leaving.session().shutdown(SECOND)).await.unwrap();
        let (next, granted) = next.await.unwrap();
        assert!(granted - start < 10 * MS, "{:?}", granted - start);
        assert_eq!(hold.lost().await, LostReason::Shutdown);
        assert!(matches!(waits.await.unwrap(), Err(AcquireError::Closed { .. })));
        assert!(matches!(held[0].try_acquire().await, Err(AcquireError::Closed { .. })));
        assert!(awaited[1].waiters().await.is_empty() && !dropped[1].is_locked().await);
        next.release().await;
        other.release().await;
    });
}

#[test]
fn shutdown_ends_acquires_under_way() {
    simulated(Kind::ALL, async |rig| {
        let observer = rig.client().await;
        for delay in 0..6 {
            let client = rig.client().await;
            let names = ["a", "b", "c", "d"];
            let acquiring = names.into_iter().cycle().take(8).map(|name| {
                let lock = client.lock_with(name, LockOptions::default());
                tokio::spawn(async move { lock.acquire_within(60 * SECOND).await })
            });
            let acquiring: Vec<_> = acquiring.collect();
            sleep(MS * delay).await;
            client.run(client.session().shutdown(SECOND)).await.unwrap();
            for ended in acquiring {
                match ended.await.unwrap() {
                    Ok(hold) => assert!(!hold.is_held()),
                    Err(error) => {
                        assert!(matches!(error, AcquireError::Closed { .. }), "{error:?}")
                    }
                }
            }
            for name in names {
                let lock = observer.lock_with(name, LockOptions::default());
                assert!(!lock.is_locked().await && lock.waiters().await.is_empty());
            }
        }
    });
}

/// The error contains the number of unanswered releases.
#[test]
fn shutdown_ends_in_time() {
    simulated(Kind::ALL, async |rig| {
        for (outage, unanswered) in [(SECOND, 0), (60 * SECOND, 2)] {
            let client = rig.client().await;
            let [a, b] = ["a", "b"].map(|name| client.lock_with(name, LockOptions::default()));
            let holds = [a.acquire().await, b.acquire().await];
            rig.silence(&client, outage);
            let start = Instant::now();
            let ended = client.run(client.session().shutdown(5 * SECOND)).await;
            assert_eq!(ended.map_or_else(|error| error.unanswered, |()| 0), unanswered);
            assert!(start.elapsed() <= 5 * SECOND + MS, "{:?}", start.elapsed());
            assert!(holds.iter().all(|hold| !hold.is_held()));
        }
        sleep(75 * SECOND).await; // A semaphore's key lasts that long.
    });
}

/// The future of a release is dropped during the shutdown, so the session's worker has to finish the release.
#[test]
fn shutdown_waits_for_releases_under_way() {
    simulated(Kind::ALL, async |rig| {
        let (client, observer) = (rig.client().await, rig.client().await);
        let [lock, seen] =
            [&client, &observer].map(|client| client.lock_with("a", LockOptions::default()));
        let hold = lock.acquire().await;
        rig.silence(&client, SECOND);
        let releasing = tokio::spawn(async move { hold.release().await });
        sleep(MS).await;
        let dropped = async {
            sleep(10 * MS).await;
            releasing.abort();
        };
        let shutdown = client.run(client.session().shutdown(5 * SECOND));
        let (ended, ()) = tokio::join!(shutdown, dropped);
        ended.unwrap();
        assert!(!seen.is_locked().await);
    });
}

#[test]
fn try_finds_the_lock_of_a_dropped_guard_free() {
    use leasehold_tests::scenarios::{Kind, simulated};
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for _ in 0..100 {
            drop(lock.try_acquire().await.unwrap().unwrap());
        }
        let hold = other.acquire().await;
        assert!(lock.try_acquire().await.unwrap().is_none());
        hold.release().await;
    });
}
