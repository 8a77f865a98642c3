//! Batches with a long job, and batches without any.

use leasehold_latch::{LARGEST_COUNT, LatchError, LatchOptions};
use leasehold_tests::scenarios::Rig;
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::time::{Instant, sleep, timeout};

use super::{Gate, play};

/// Arms a latch that expires after a minute.
async fn brief(rig: &Rig, count: u32) -> Gate {
    let gate = Gate::of(&rig.client().await, LatchOptions::default().expires_after(MINUTE));
    assert!(gate.arm(count).await.unwrap());
    gate
}

/// The worker's own options say an hour. It needs only a few calls a minute, and outlasts an outage.
#[test]
fn long_job_keeps_the_latch_alive() {
    play(async |rig| {
        let (batch, worker) = (brief(rig, 2).await, Gate::new(rig).await);
        worker.count_down_as("short").await.unwrap();
        let before = rig.simulation().1.commands();
        worker.keep_alive_during(sleep(10 * MINUTE)).await;
        let commands = rig.simulation().1.commands() - before;
        assert!(commands < 600, "{commands}");
        let waiter = batch.waiter().await;
        let job = async {
            sleep(5 * MINUTE).await;
            rig.simulation().1.restart(30 * SECOND);
            sleep(5 * MINUTE).await;
            "done"
        };
        assert_eq!(worker.keep_alive_during(job).await, "done");
        assert_eq!(worker.count_down_as("short").await.unwrap(), 1, "the ids are kept too");
        assert_eq!(worker.count_down_as("long").await.unwrap(), 0);
        waiter.await.unwrap().0.unwrap();
    });
}

#[test]
fn latch_expires_when_nobody_keeps_it_alive() {
    play(async |rig| {
        let (batch, worker) = (brief(rig, 1).await, Gate::new(rig).await);
        let waiter = batch.waiter().await;
        timeout(5 * MINUTE, worker.keep_alive_during(sleep(HOUR))).await.unwrap_err();
        sleep(30 * SECOND).await;
        let kept = Instant::now();
        worker.keep_alive().await.unwrap();
        let (ended, at) = waiter.await.unwrap();
        assert!(matches!(ended, Err(LatchError::Expired { .. })), "{ended:?}");
        assert!((MINUTE..MINUTE + SECOND).contains(&(at - kept)), "{:?}", at - kept);
        assert!(matches!(worker.keep_alive().await, Err(LatchError::NotArmed { .. })));
        batch.arm(1).await.unwrap();
        batch.reset().await.unwrap();
        assert!(matches!(worker.keep_alive().await, Err(LatchError::NotArmed { .. })));
    });
}

#[test]
fn job_may_begin_before_the_latch_is_armed() {
    play(async |rig| {
        let worker = Gate::new(rig).await;
        let arming = async {
            sleep(5 * MINUTE).await;
            brief(rig, 1).await
        };
        tokio::join!(worker.keep_alive_during(sleep(10 * MINUTE)), arming);
        assert_eq!(worker.count_down().await.unwrap(), 0);
    });
}

#[test]
fn empty_batch_is_open_at_once() {
    play(async |rig| {
        let batch = Gate::of(&rig.client().await, LatchOptions::default().allow_empty());
        let other = Gate::new(rig).await;
        for jobs in [0, 2, 0] {
            assert!(batch.arm(jobs).await.unwrap());
            assert!(!batch.arm(jobs).await.unwrap());
            assert_eq!(other.count().await.unwrap(), u64::from(jobs));
            for _ in 0..jobs {
                other.count_down().await.unwrap();
            }
            other.wait().await.unwrap();
            assert!(!other.arrive("stray").await.unwrap().opened());
            assert!(other.reset().await.unwrap());
        }
        assert!(matches!(batch.arm(LARGEST_COUNT + 1).await, Err(LatchError::Config(_))));
    });
}
