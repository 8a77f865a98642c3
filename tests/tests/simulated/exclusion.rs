//! At most one client holds a lock, whatever happens to messages, clocks and processes.

use std::time::Duration;

use leasehold_runtime::{LockOptions, Owner};
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The message about a grant arrives after the grant has expired and another client holds the lock. In some cases, the
/// server's clock was set back in the meantime, so that the grant looks new, or the late client was granted the lock
/// again.
#[test]
fn late_grant_makes_no_second_holder() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let first = rig.client_with(|builder| builder.grant_lease(2 * SECOND)).await.lock();
        let (next, server) = (rig.lock().await, rig.simulation().1);
        for options in [LockOptions::default(), LockOptions::default().fixed(20 * SECOND)] {
            for (set_back, held_for) in [(0, 5_900), (0, 10_000), (60, 5_900), (60, 10_000)] {
                let late = rig.lock_with(options.clone()).await;
                let hold = first.acquire().await;
                let waiting = waiter(&late);
                queue_has(&first, 1).await;
                for connection in rig.connections(late.client()) {
                    let span = if server.is_subscribed(connection) { 8 } else { 5 };
                    server.silence(connection, span * SECOND);
                }
                hold.release().await;
                let hold = next.acquire().await;
                server.set_time(server.time() - set_back * SECOND);
                sleep(held_for * MS).await;
                assert!(hold.is_held() && !waiting.is_finished(), "there are two holders");
                let token = hold.token;
                hold.release().await;
                let (hold, _) = waiting.await.unwrap();
                assert!(hold.is_held() && (token.is_none() || hold.token > token));
                hold.release().await;
            }
        }
    });
}

/// I1: the script may not ask for subscribers, and `PUBLISH` counts none. A replica or another node of a cluster may
/// have delivered the message all the same, so the grant has to last.
#[test]
fn published_grant_is_never_taken_back() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, uncounted) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        drop(waiter(&uncounted));
        queue_has(&lock, 1).await;
        rig.kill(uncounted.client());
        rig.simulation().1.forbid(Some("pubsub"));
        let start = Instant::now();
        hold.release().await;
        lock.acquire().await.release().await;
        assert!((9_999 * MS..10_020 * MS).contains(&start.elapsed()), "{:?}", start.elapsed());
    });
}

/// The acquire is not polled when the lock is granted, as can happen in a `select!` loop.
#[test]
fn unused_grant_ends_soon() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let other = rig.lock().await;
        for options in [LockOptions::default(), LockOptions::default().fixed(SECOND / 2)] {
            let lock = rig.lock_with(options).await;
            let hold = other.acquire().await;
            let mut unpolled = Box::pin(lock.acquire_within(60 * SECOND));
            assert!(timeout(SECOND, &mut unpolled).await.is_err(), "it waits");
            hold.release().await;

            let start = Instant::now();
            let hold = other.acquire().await;
            assert!(start.elapsed() <= 3 * SECOND, "{:?}", start.elapsed());
            hold.release().await;
            let hold = unpolled.await.expect("it continues to wait when it is polled again");
            assert!(hold.is_held());
            hold.release().await;
        }
    });
}

/// Five processes try to run the same job once per second, with clocks that differ by up to 300 ms. Returns how often
/// the job runs in a minute.
async fn runs(rig: &Rig, hold_at_least: Duration) -> u32 {
    let (start, mut processes) = (Instant::now() + SECOND, JoinSet::new());
    for number in 0..5 {
        let lock = rig.lock_with(LockOptions::default().hold_at_least(hold_at_least)).await;
        processes.spawn(async move {
            let mut runs = 0;
            for tick in 0..60 {
                sleep_until(start + SECOND * tick + 75 * MS * number).await;
                if let Some(hold) = lock.try_acquire().await.unwrap() {
                    sleep(5 * MS).await;
                    hold.release().await;
                    runs += 1;
                }
            }
            runs
        });
    }
    processes.join_all().await.into_iter().sum()
}

#[test]
fn hold_at_least_runs_a_job_once_per_tick() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        assert!(runs(rig, Duration::ZERO).await > 200);
        assert_eq!(runs(rig, 800 * MS).await, 60);
        sleep(60 * SECOND).await; // until the keys have expired
    });
}

/// The entry of a dead process ends with its lease, and the other entry remains.
#[test]
fn processes_with_the_same_owner_share_a_lock() {
    simulated(Kind::REENTRANT, async |rig| {
        let owner = Owner::new();
        let [one, two] = [rig.lock().await, rig.lock().await].map(|lock| lock.by(&owner));
        let _dead = one.acquire().await;
        let hold = two.try_acquire().await.unwrap().expect("it is the same owner");
        assert_eq!(two.holders().await.len(), 2);
        rig.kill(one.client());
        sleep(31 * SECOND).await;
        assert_eq!(two.holders().await.len(), 1);
        hold.release().await;
        assert!(!two.is_locked().await);
    });
}
