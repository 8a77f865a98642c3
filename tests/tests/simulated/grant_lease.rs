//! The first lease of a lock that is handed over outlasts a short outage. Only a waiter that Redis takes for alive can block
//! the lock for that long.

use std::pin::pin;

use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

#[test]
fn handed_over_lock_outlasts_a_short_outage() {
    simulated(Kind::ALL, async |rig| {
        let (lock, rival) = (rig.lock().await, rig.client().await.rival());
        for (after_ms, outage) in [(0, 9), (600, 8), (800, 19)] {
            let hold = rival.acquire().await;
            let waiting = waiter(&lock);
            queue_has(&rival, 1).await;
            hold.release().await;
            let (hold, _) = waiting.await.unwrap();
            sleep(after_ms * MS).await;
            rig.silence(lock.client(), outage * SECOND);
            assert!(rival.acquire_within(MINUTE).await.is_err(), "{after_ms}");
            hold.release().await;
        }
    });
}

#[test]
fn waiter_that_is_not_polled_blocks_the_lock_for_two_seconds() {
    simulated(Kind::ALL, async |rig| {
        let (lock, rival) = (rig.lock().await, rig.client().await.rival());
        let hold = rival.acquire().await;
        let mut waiting = pin!(lock.acquire_within(MINUTE));
        timeout(100 * MS, &mut waiting).await.map(drop).unwrap_err();
        hold.release().await;
        let start = Instant::now();
        rival.acquire().await.release().await;
        assert!(start.elapsed().abs_diff(2 * SECOND) < 20 * MS, "{:?}", start.elapsed());
        waiting.await.unwrap().release().await;
    });
}
