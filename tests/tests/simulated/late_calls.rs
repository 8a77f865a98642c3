//! Calls that are sent, arrive or end late change only what they were started for.

use futures_util::FutureExt;
use futures_util::future::join;
use leasehold_mutex::Mutex;
use leasehold_runtime::{LockOptions, LostReason, ReleaseError};
use leasehold_simulation::Process;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scene::is_loss;
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{sleep, timeout};

use crate::client::{background_connection, play, stall_next_check};

/// I7: the server loses a hold, and a late check puts its id back into the queue. Leaving the queue is no release.
#[test]
fn release_from_the_queue_reports_the_loss() {
    for kind in Kind::EXCLUSIVE {
        play(*kind, async |rig| {
            let theirs = rig.lock().await;
            for is_dropped in [false, true] {
                let (ours, first) = (rig.lock().await, theirs.acquire().await);
                let waiting = waiter(&ours);
                stall_next_check(rig, ours.client()).await;
                first.release().await;
                let (lost, _) = waiting.await.unwrap();
                rig.lose_data().await;
                let other = theirs.acquire().await;
                rig.simulation().1.heal();
                queue_has(&theirs, 1).await;
                if is_dropped {
                    drop(lost);
                } else {
                    let released = lost.try_release().await;
                    let Err(ReleaseError::Lost(loss)) = released else { panic!("{released:?}") };
                    assert_eq!(loss.reason, LostReason::NotOwner);
                }
                sleep(20 * MS).await;
                assert_eq!(ours.client().reported(is_loss), 1);
                other.release().await;
            }
        });
    }
}

/// I11: releases without a reply take all turns of the worker, so a check has to wait. Meanwhile its waiter gives up,
/// and the check of the next waiter begins. The first check must not end the checks of that one.
#[test]
fn late_check_leaves_the_next_waiter_checked() {
    for kind in Kind::EXCLUSIVE {
        play(*kind, async |rig| {
            let (ours, theirs) = (rig.lock().await, rig.lock().await);
            let (client, mut others) = (ours.client(), Vec::new());
            for number in 0..300 {
                let other = client.lock_with(&number.to_string(), LockOptions::default());
                others.push(other.acquire().await);
            }
            let held = theirs.acquire().await;
            let waiting = async {
                ours.acquire_within(1100 * MS).await.unwrap_err();
                timeout(2 * MINUTE, ours.acquire_within(HOUR)).await
            };
            let (acquired, ()) = tokio::join!(waiting, async {
                sleep(750 * MS).await;
                rig.simulation().1.silence(background_connection(rig, client), 1650 * MS);
                drop(others);
                sleep(20 * SECOND).await; // A waiter without checks is presumed dead by now.
                held.release().await;
            });
            acquired.expect("the lock is free").unwrap().release().await;
        });
    }
}

/// I9: an acquire is dropped while it waits to travel with others. Then the caller's runtime stands still for longer
/// than the server remembers a cancellation, as it may between two calls of `block_on`.
#[test]
fn dropped_acquire_is_not_sent_later() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let [a, b] = ["a", "b"].map(|name| Mutex::new(client.session(), name).unwrap());
        a.acquire().await.unwrap().release().await.unwrap(); // this sends the scripts
        let runtime = Process::new("runtime", rig.simulation().0);
        let both = runtime.run(async { join(a.acquire(), b.acquire()).now_or_never() }).await;
        assert!(both.is_none());
        runtime.freeze();
        sleep(2 * MINUTE).await;
        runtime.thaw();
        sleep(SECOND).await;
        assert!(!a.is_locked().await.unwrap() && !b.is_locked().await.unwrap());
    });
}
