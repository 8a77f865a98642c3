//! A live waiter stays present, however long its checks give way.

use std::time::Duration;

use leasehold_runtime::LockOptions;
use leasehold_simulation::Server;
use leasehold_testing::Value;
use leasehold_tests::scenarios::waiting::waiter;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::scene::{CROWD, Scene, Trouble, in_each_trouble};

/// The deadlines of all waiters, in the server's time.
fn deadlines(server: &Server) -> Vec<Duration> {
    let mut deadlines = Vec::new();
    for (key, item) in server.snapshot() {
        let Value::Hash(fields) = item.value else { continue };
        for (_, entry) in
            fields.iter().filter(|(id, _)| key.0.ends_with(b":timeout") && id.0 != b"#")
        {
            let entry = String::from_utf8_lossy(&entry.0);
            let deadline = entry.split(['|', '!']).next().unwrap();
            deadlines.push(Duration::from_millis(deadline.parse().unwrap()));
        }
    }
    deadlines
}

/// Looks at the waiters every `step`, so each has to outlast the next step.
async fn assert_present(server: &Server, waiters: u32, span: Duration, step: Duration) {
    let start = Instant::now();
    while start.elapsed() < span {
        let present = deadlines(server).into_iter().filter(|it| *it > server.time() + step).count();
        assert_eq!(present, waiters as usize, "after {:?}", start.elapsed());
        sleep(step).await;
    }
}

#[test]
fn no_waiter_misses_its_heartbeat_with_any_deadline() {
    for deadline in [SECOND, 4 * SECOND, 5500 * MS, 10 * SECOND, MINUTE] {
        println!("{deadline:?}");
        in_each_trouble(Kind::FairLock, async move |rig, trouble| {
            let client = rig.client_with(|builder| builder.waiter_deadline(deadline)).await;
            let _scene = Scene::crowded(rig, client, trouble).await;
            let span = deadline.min(10 * SECOND);
            assert_present(rig.simulation().1, 2 * CROWD, span, span / 10).await;
        });
    }
}

/// The server suddenly needs 7 s for one check of each name. If all checks waited until they had to be sent, the last ones would
/// come too late. At twice this cost, checks would time out with or without the rule.
#[test]
fn no_waiter_misses_its_heartbeat_when_checks_become_slow() {
    simulated(&[Kind::FairLock], async |rig| {
        let scene = Scene::new(rig, rig.client().await, Trouble::None, 1400).await;
        scene.holder.process().freeze(); // Its waiters keep their places, and cost nothing.
        let (_, server) = rig.simulation();
        server.set_cost(5 * MS);
        assert_present(server, 2800, 15 * SECOND, 500 * MS).await;
        server.set_cost(Duration::ZERO);
        scene.holder.process().thaw();
    });
}

/// The second waiter's session waits for few names, so it checks every second, and would pass an absent first waiter.
#[test]
fn fair_lock_keeps_its_order() {
    in_each_trouble(Kind::FairLock, async |rig, trouble| {
        let quiet = rig.client().await;
        let scene = Scene::crowded(rig, rig.client().await, trouble).await;
        let mut locks = Vec::new();
        for name in (0..12).map(|number| format!("name {number}")) {
            let (hold, first) = scene.queue_up(&name, LockOptions::default()).await;
            locks.push((hold, first, waiter(&quiet.lock_with(&name, LockOptions::default()))));
        }
        for (hold, first, second) in locks {
            sleep(SECOND).await;
            hold.release().await;
            let (first, _) = first.await.unwrap();
            assert!(!second.is_finished());
            first.release().await;
            second.await.unwrap().0.release().await;
        }
    });
}
