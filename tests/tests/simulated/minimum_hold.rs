//! `hold_at_least` is longer than the lease.

use std::time::Duration;

use leasehold_runtime::{LockOptions, LostReason};
use leasehold_rwlock::RwLock;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::client::{HAND_OVER, play};

const LEASE: Duration = Duration::from_secs(6);

fn renewed_and_fixed() -> [LockOptions; 2] {
    let options = LockOptions::default().hold_at_least(MINUTE);
    [options.clone().lease(LEASE), options.fixed(LEASE)]
}

#[test]
fn lock_stays_closed_after_a_crash() {
    simulated(Kind::ALL, async |rig| {
        let observer = rig.lock().await;
        for options in renewed_and_fixed() {
            for has_quarantine in [false, true] {
                let client = rig
                    .client_with(|it| if has_quarantine { it.quarantine(1, LEASE) } else { it })
                    .await;
                sleep(2 * LEASE).await;
                let hold = client.lock_with("lock", options.clone()).acquire().await;
                let end = Instant::now() + MINUTE;
                sleep(HAND_OVER).await;
                assert!(hold.remaining() < LEASE, "the guard relies only on its lease");
                rig.kill(&client);
                sleep_until(end - HAND_OVER).await;
                assert!(observer.is_locked().await);
                sleep_until(end + HAND_OVER).await;
                assert!(!observer.is_locked().await);
            }
        }
        rig.lose_data().await; // The marker of the quarantine.
    });
}

#[test]
fn handed_over_lock_stays_closed_after_a_crash() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let other = rig.lock().await;
        let lock = rig.lock_with(LockOptions::default().hold_at_least(10 * SECOND)).await;
        let hold = other.acquire().await;
        let (_hold, ()) = tokio::join!(lock.acquire(), async {
            sleep(100 * MS).await;
            hold.release().await;
        });
        sleep(HAND_OVER).await;
        rig.kill(lock.client());
        sleep(9 * SECOND).await;
        assert!(other.is_locked().await);
        sleep(MINUTE).await;
        assert!(!other.is_locked().await);
    });
}

#[test]
fn extension_costs_one_renewal() {
    simulated(&[Kind::Mutex], async |rig| {
        let [renewed, fixed] = renewed_and_fixed();
        let within_lease = renewed.clone().hold_at_least(LEASE);
        for (options, expected) in [(within_lease, 2), (renewed, 3), (fixed, 1)] {
            let lock = rig.lock_with(options).await;
            let hold = lock.acquire().await;
            sleep(5 * SECOND).await;
            assert_eq!(lock.client().session().statistics().renewals, expected);
            hold.release().await;
            sleep(MINUTE).await;
        }
    });
}

#[test]
fn failed_extension_is_retried_and_moves_no_deadline() {
    simulated(&[Kind::OnePermit], async |rig| {
        let [_, fixed] = renewed_and_fixed();
        let lock = rig.lock_with(fixed).await;
        let hold = lock.acquire().await;
        rig.simulation().1.restart(SECOND);
        assert_eq!(timeout(LEASE, hold.lost()).await, Ok(LostReason::Expired));
        sleep(MINUTE / 2).await;
        assert!(lock.is_locked().await);
        drop(hold);
        sleep(MINUTE).await;
    });
}

/// I9: the caller has never seen this grant.
#[test]
fn grant_without_a_guard_keeps_its_lease() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let [renewed, _] = renewed_and_fixed();
        let other = rig.lock().await;
        let lock = rig.lock_with(renewed).await;
        let hold = other.acquire().await;
        let mut unpolled = Box::pin(lock.acquire_within(MINUTE));
        assert!(timeout(SECOND, &mut unpolled).await.is_err());
        hold.release().await;
        sleep(1500 * MS).await;
        rig.kill(lock.client());
        sleep(LEASE).await;
        assert!(!other.is_locked().await);
    });
}

#[test]
fn downgrade_keeps_both_ends() {
    play(Kind::Write, async |rig| {
        let [_, fixed] = renewed_and_fixed();
        let client = rig.client().await;
        let lock = RwLock::with_options(client.session(), "a", fixed).unwrap();
        let writer = lock.write().acquire().await.unwrap();
        sleep(LEASE / 2).await;
        let reader = lock.downgrade(writer).await.unwrap();
        assert!(reader.remaining() < LEASE / 2);
        sleep(MINUTE / 2).await;
        assert!(lock.write().try_acquire().await.unwrap().is_none());
        sleep(MINUTE).await;
    });
}
