//! A wait doesn't time out on an answer that is old because checks have given way.

use leasehold_latch::{Latch, LatchError};
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::time::sleep;

use super::scene::{Scene, Trouble, longest_of};
use crate::client::{silence_inbox, spawn};

#[test]
fn waiter_gets_a_lock_that_has_become_free_unnoticed() {
    simulated(&[Kind::Mutex, Kind::Write, Kind::OnePermit], async |rig| {
        let scene = Scene::new(rig, rig.client().await, Trouble::SlowServer, 300).await;
        let late = longest_of(20, async |name| {
            let end = scene.abandon(name, 2 * SECOND).await;
            let ahead = scene.holder.lock_with(name, LockOptions::default());
            tokio::spawn(async move { ahead.acquire_within(400 * MS).await.is_ok() });
            sleep(100 * MS).await;
            drop(scene.lock(name).acquire_within(4 * SECOND).await.unwrap());
            end.elapsed()
        });
        assert!(late.await > 2 * SECOND, "some checks give way until the wait ends");
    });
}

#[test]
fn latch_is_polled_once_more_before_a_timeout() {
    simulated(&[Kind::Mutex], async |rig| {
        let scene = Scene::new(rig, rig.client().await, Trouble::SlowServer, 0).await;
        let mut waits = Vec::new();
        for number in 0..300 {
            let [armed, awaited] = [&scene.holder, &scene.client]
                .map(|it| Latch::new(it.session(), format!("{number}")).unwrap());
            waits.push((armed, awaited));
        }
        let arms = waits.iter().map(async |(latch, _)| latch.arm(1).await.unwrap());
        scene.holder.run(futures_util::future::join_all(arms)).await;
        let wait = |latch: &Latch, limit| {
            let latch = latch.clone();
            spawn(&scene.client, async move { latch.wait_within(limit).await })
        };
        let crowd = Vec::from_iter(waits[40..].iter().map(|(_, latch)| wait(latch, HOUR)));
        sleep(2 * SECOND).await;
        let tested = Vec::from_iter(waits[..40].iter().map(|(_, latch)| wait(latch, 4 * SECOND)));
        sleep(SECOND).await;
        silence_inbox(rig, &scene.client, 4 * SECOND);
        let counts = waits[..20].iter().map(async |(latch, _)| latch.count_down().await.unwrap());
        scene.holder.run(futures_util::future::join_all(counts)).await;
        for (number, wait) in tested.into_iter().enumerate() {
            let result = wait.await.unwrap();
            let is_right = if number < 20 {
                result.is_ok()
            } else {
                matches!(result, Err(LatchError::TimedOut { .. }))
            };
            assert!(is_right, "{number}: {result:?}");
        }
        crowd.iter().for_each(tokio::task::JoinHandle::abort);
        sleep(2 * SECOND).await;
        rig.lose_data().await;
    });
}
