//! The machine of the clients is suspended. Its timers stand still, while leases on the server run out (I2).

use std::time::Duration;

use leasehold_runtime::{LockOptions, LostReason};
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::join;
use tokio::time::{Instant, sleep};

use crate::client::suspend;

#[test]
fn lease_ends_during_a_suspend() {
    simulated(Kind::ALL, async |rig| {
        let hold = rig.lock().await.acquire().await;
        suspend(rig, MINUTE);
        assert!(!hold.is_held());
        assert_eq!(hold.remaining(), Duration::ZERO);
    });
}

/// Nothing else is due for an hour.
#[test]
fn loss_is_reported_soon_after_a_suspend() {
    simulated(Kind::ALL, async |rig| {
        let hold = rig.lock_with(LockOptions::default().fixed(HOUR)).await.acquire().await;
        let (reason, resumed) = join!(hold.lost(), async {
            sleep(1500 * MS).await;
            suspend(rig, HOUR);
            Instant::now()
        });
        assert_eq!(reason, LostReason::Expired);
        assert!(resumed.elapsed() <= SECOND, "{:?}", resumed.elapsed());
    });
}

/// The renewal has become due meanwhile, and its timer would end after the lease.
#[test]
fn hold_outlasts_a_short_suspend() {
    simulated(Kind::ALL, async |rig| {
        let hold = rig.lock().await.acquire().await;
        sleep(SECOND).await;
        suspend(rig, 25 * SECOND);
        sleep(MINUTE).await;
        hold.release().await;
    });
}

/// The renewal gets no reply, and its timer would run for another ten seconds.
#[test]
fn loss_is_reported_although_a_renewal_is_under_way() {
    simulated(Kind::ALL, async |rig| {
        let client = rig.client_with(|it| it.response_timeout(10 * SECOND)).await;
        let hold = client.lock().acquire().await;
        rig.simulation().1.silence_process(client.process().name(), 20 * SECOND);
        let (_, resumed) = join!(hold.lost(), async {
            sleep(10_500 * MS).await;
            suspend(rig, HOUR);
            Instant::now()
        });
        assert!(resumed.elapsed() <= SECOND, "{:?}", resumed.elapsed());
        sleep(20 * SECOND).await;
    });
}
