//! A check that has a cause is sent at once, even if the waiter's last check has given way.

use std::time::Duration;

use futures_util::future::{join, join_all};
use leasehold_mutex::Mutex;
use leasehold_runtime::LockOptions;
use leasehold_simulation::{Replicated, Server};
use leasehold_testing::{Bytes, Value};
use leasehold_tests::scenarios::{Kind, Rig};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::scene::{CROWD, ON_TIME, Scene, in_each_trouble, slow_down};
use crate::client::silence_inbox;
use crate::maintenance::play;

/// The longest pause after a failed check.
const BACKOFF: Duration = Duration::from_millis(200);

/// Each queue, with its waiters and their tickets.
fn queues(server: &Server) -> Vec<(Bytes, Value)> {
    let queues = server.snapshot().into_iter().filter(|(key, _)| key.0.ends_with(b":queue"));
    queues.map(|(key, item)| (key, item.value)).collect()
}

/// Deletes the queues of the crowd, and returns them.
fn lose_queues(server: &Server) -> Vec<(Bytes, Value)> {
    let lost = queues(server);
    assert_eq!(lost.len(), CROWD as usize);
    for (key, _) in &lost {
        server.remove(key);
    }
    lost
}

/// Scripts fail during this time.
async fn fail_scripts(rig: &Rig, from: Instant, until: Instant) {
    let (_, server) = rig.simulation();
    sleep_until(from).await;
    server.answer_scripts(Some("-BUSY Redis is busy running a script"));
    sleep_until(until).await;
    server.answer_scripts(None);
}

/// The holder acquires ten locks with these options, and releases them after the client has queued. `meanwhile` runs beside
/// the releases, and gets the time when the holds began. Returns how long after that time the client has all ten locks.
async fn time_grants(
    scene: &Scene,
    options: LockOptions,
    meanwhile: impl AsyncFnOnce(Instant),
) -> Duration {
    let start = Instant::now();
    let queue_up = async |number| scene.queue_up(&format!("name {number}"), options.clone()).await;
    let (holds, waiters): (Vec<_>, Vec<_>) =
        join_all((0..10).map(queue_up)).await.into_iter().unzip();
    sleep_until(start + 1500 * MS).await;
    tokio::join!(meanwhile(start), join_all(holds.into_iter().map(|hold| hold.release())));
    let granted = join_all(waiters).await.into_iter().map(|it| it.unwrap().1);
    granted.max().unwrap() - start
}

#[test]
fn reminder_brings_a_check() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let options = LockOptions::default().hold_at_least(2200 * MS);
        let took = time_grants(&scene, options, async |_| {}).await;
        assert!(took < 2200 * MS + ON_TIME, "{took:?}");
    });
}

#[test]
fn failed_check_is_repeated() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let options = LockOptions::default().hold_at_least(2200 * MS);
        let fail = async |start| fail_scripts(rig, start + 2100 * MS, start + 2500 * MS).await;
        let took = time_grants(&scene, options, fail).await;
        assert!(took < 2500 * MS + BACKOFF + ON_TIME, "{took:?}");
    });
}

/// The messages arrive after the grants have expired.
#[test]
fn missed_grant_brings_a_check() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let delay = async |_| silence_inbox(rig, &scene.client, 2200 * MS);
        let took = time_grants(&scene, LockOptions::default(), delay).await;
        assert!(took < 3700 * MS + ON_TIME, "{took:?}");
    });
}

/// The messages arrive so late that the grants have to be claimed. Without a slow server, checks find the grants before.
#[test]
fn failed_claim_brings_a_check() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let fail = async |start| {
            silence_inbox(rig, &scene.client, 1500 * MS);
            fail_scripts(rig, start + 2950 * MS, start + 3100 * MS).await;
        };
        let took = time_grants(&scene, LockOptions::default(), fail).await;
        assert!(took < 3100 * MS + BACKOFF + ON_TIME, "{took:?}");
    });
}

/// The server has kept the holds, but lost the queues.
#[test]
fn waiters_regain_their_places_at_once_after_a_restart() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let _scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let (_, server) = rig.simulation();
        server.restart(100 * MS);
        let before = lose_queues(server);
        sleep(100 * MS + BACKOFF + 2 * ON_TIME).await;
        assert_eq!(queues(server), before);
    });
}

/// The new master has the holds, but none of the waiters.
#[test]
fn waiters_regain_their_places_at_once_after_a_failover() {
    play(async |network| {
        let group = Replicated::start(network, 1, 2, 3);
        let holder = group.session(0).connect().await.unwrap();
        let session = group.session(1).connect().await.unwrap();
        let lock = |session, number| Mutex::new(session, format!("{number}")).unwrap();
        let _guards = join_all((0..CROWD).map(|number| lock(&holder, number).acquire())).await;
        let replica = group.replicas().remove(0);
        let wait = async |session, delay| {
            sleep(delay).await;
            join_all((0..CROWD).map(|number| lock(session, number).acquire_within(HOUR))).await
        };
        let _slow: [JoinSet<()>; 2] = [&group.primary(), &replica].map(slow_down);
        let failover = async {
            sleep(2 * SECOND).await;
            group.switch_over();
            let before = lose_queues(&replica);
            sleep(BACKOFF + 2 * ON_TIME).await;
            assert_eq!(queues(&replica), before);
        };
        tokio::select! {
            _ = join(wait(&holder, Duration::ZERO), wait(&session, ON_TIME)) => panic!("the locks stay held"),
            () = failover => {}
        }
    });
}
