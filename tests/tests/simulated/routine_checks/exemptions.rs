//! Waiters that depend on their checks never pay for the rule.

use leasehold_runtime::{Event, LockOptions};
use leasehold_semaphore::Semaphore;
use leasehold_tests::scenarios::waiting::waiter;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::scene::{ON_TIME, Scene, Trouble, in_each_trouble, longest_of};
use crate::client::stop_listening;

#[test]
fn session_with_four_dozen_names_takes_over_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::new(rig, rig.client().await, trouble, 0).await;
        let late = scene.take_overs(48, 4 * SECOND, |name| scene.lock(name)).await;
        assert!(late < ON_TIME, "{late:?}");
    });
}

/// This server has no room for a subscription. A session polls each of 84 names every 84 ms.
#[test]
fn polling_session_finds_its_grants_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        rig.simulation().1.nearly_fill_until(Instant::now() + HOUR);
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        assert_eq!(scene.client.reported(|event| matches!(event, Event::Polling { .. })), 1);
        let late = scene.hand_overs(LockOptions::default(), |name| scene.lock(name)).await;
        assert!(late < 84 * MS + ON_TIME, "{late:?}");
    });
}

/// While its subscription is down, a session checks each name at least every 200 ms.
#[test]
fn unsubscribed_session_finds_its_grants_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        stop_listening(rig, &scene.client).await;
        let late = scene.hand_overs(LockOptions::default(), |name| scene.lock(name)).await;
        assert!(late < 200 * MS + ON_TIME, "{late:?}");
    });
}

/// The cool-down lasts for two more seconds after the release, which is too long for a reminder.
#[test]
fn rate_limit_opens_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let options = LockOptions::default().hold_at_least(4500 * MS);
        let lock = |name: &str| scene.client.lock_with(name, options.clone());
        let late = scene.hand_overs(options.clone(), lock).await - 2 * SECOND;
        assert!(late < ON_TIME, "{late:?}");
    });
}

#[test]
fn short_lease_is_taken_over_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let lock =
            |name: &str| scene.client.lock_with(name, LockOptions::default().lease(2 * SECOND));
        let late = scene.take_overs(20, 2 * SECOND, lock).await;
        assert!(late < ON_TIME, "{late:?}");
    });
}

#[test]
fn first_waiter_takes_over_on_time() {
    for kind in [Kind::Mutex, Kind::Write] {
        in_each_trouble(kind, async |rig, trouble| {
            let scene = Scene::crowded(rig, rig.client().await, trouble).await;
            let late = longest_of(20, async |name| {
                let end = scene.abandon(name, 3 * SECOND).await;
                waiter(&scene.lock(name)).await.unwrap().1 - end
            });
            let late = late.await;
            assert!(late < ON_TIME, "{late:?}");
        });
    }
}

/// No script runs at the end of a pause.
#[test]
fn first_waiter_notices_the_end_of_a_pause() {
    in_each_trouble(Kind::OnePermit, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let late = longest_of(20, async |name| {
            let semaphore = Semaphore::new(scene.holder.session(), name, 1).unwrap();
            scene.holder.run(semaphore.pause(3 * SECOND)).await.unwrap();
            let end = Instant::now() + 3 * SECOND;
            waiter(&scene.lock(name)).await.unwrap().1 - end
        });
        let late = late.await;
        assert!(late < ON_TIME, "{late:?}");
        drop(scene);
        rig.lose_data().await;
    });
}

/// Each check renews the promise that the lock waits for this waiter.
#[test]
fn wait_for_absent_keeps_checking() {
    in_each_trouble(Kind::FairLock, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let late = longest_of(20, async |name| {
            let end = scene.abandon(name, 3 * SECOND).await;
            let ahead = scene.holder.lock_with(name, LockOptions::default());
            tokio::spawn(async move { ahead.acquire_within(400 * MS).await.is_ok() });
            sleep(100 * MS).await;
            let lock = scene.lock(name).fair().clone().wait_for_absent(10 * SECOND).unwrap();
            drop(scene.client.run(lock.acquire_within(20 * SECOND)).await.unwrap());
            end.elapsed()
        });
        let late = late.await;
        assert!(late < ON_TIME, "{late:?}");
    });
}

/// This server has never been near, so it doesn't matter how much its replies vary.
#[test]
fn take_over_at_a_distant_server_is_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        rig.simulation().0.set_round_trip(30 * MS);
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let late = scene.take_overs(20, 3 * SECOND, |name| scene.lock(name)).await;
        assert!(late < ON_TIME, "{late:?}");
    });
}

#[test]
fn jitter_of_a_moved_server_is_no_backlog() {
    simulated(&[Kind::Mutex], async |rig| {
        let scene = Scene::crowded(rig, rig.client().await, Trouble::MovedServer).await;
        rig.simulation().0.slow_down(1000, 20 * MS);
        sleep(10 * SECOND).await;
        let late = scene.take_overs(20, 3 * SECOND, |name| scene.lock(name)).await;
        assert!(late < ON_TIME, "{late:?}");
    });
}
