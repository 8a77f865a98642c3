//! Routine checks give way while a nearby server has a backlog, and are on time again soon after it (I25).

mod causes;
mod end_of_wait;
mod exemptions;
mod heartbeats;
mod latches;
mod scene;

use std::time::Duration;

use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::SECOND;
use tokio::time::{Instant, sleep};

use self::scene::{CROWD, ON_TIME, Scene, Trouble, in_each_trouble};

#[test]
fn only_a_slow_server_makes_checks_give_way() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let before = scene.client.session().statistics().checks;
        let late = scene.take_overs(20, 3 * SECOND, |name| scene.lock(name)).await;
        if trouble.slows_server() {
            assert!(late > SECOND && late < 6 * SECOND, "{late:?}");
        } else {
            let checks = scene.client.session().statistics().checks - before;
            assert!(late < ON_TIME && checks >= 3 * u64::from(CROWD), "{late:?}, {checks} checks");
        }
    });
}

/// The leases end between 2 and 3 s after the backlog.
#[test]
fn checks_are_on_time_two_seconds_after_a_backlog() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let backlog = async {
            let _slow = Trouble::SlowServer.start(rig, &scene.client);
            sleep(2 * SECOND).await;
            scene.stop_slowing_server();
        };
        let taking_over = scene.take_overs(20, 4 * SECOND, |name| scene.lock(name));
        let (late, ()) = tokio::join!(taking_over, backlog);
        assert!(late < ON_TIME, "{late:?}");
    });
}

/// No check is needed for a hand-over, so giving way delays none.
#[test]
fn releases_hand_over_while_checks_give_way() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let late = scene.hand_overs(LockOptions::default(), |name| scene.lock(name)).await;
        assert!(late < ON_TIME, "{late:?}");
    });
}

/// Among fewer names, a probe would often find the grant first.
#[test]
fn lost_message_delays_a_waiter_by_six_seconds_at_most() {
    simulated(&[Kind::Mutex], async |rig| {
        let scene = Scene::new(rig, rig.client().await, Trouble::SlowServer, 300).await;
        let mut latest = Duration::ZERO;
        for name in 'a'..='t' {
            let (hold, waiting) = scene.queue_up(&name.to_string(), LockOptions::default()).await;
            rig.lose_message(&scene.client);
            hold.release().await;
            let released = Instant::now();
            latest = latest.max(waiting.await.unwrap().1 - released);
        }
        assert!(latest > 2 * SECOND && latest < 6 * SECOND, "{latest:?}");
    });
}
