//! Redis has lost or mixed up some keys of a queue.

use leasehold_tests::job_queue::LASTING_KEYS;

use super::*;

async fn is_damaged(scene: &Scene) -> bool {
    scene.queue.status().await.unwrap().is_damaged
}

/// A queue without any key looks empty.
#[test]
fn loss_of_any_but_all_keys_is_detected() {
    for lost in 1..32 {
        play(async move |scene| {
            scene.push("blocked! delayed? running… r2").await;
            scene.worker(4, obey).await;
            sleep(100 * MS).await;
            assert!(!is_damaged(scene).await);
            for (_, suffix) in (0..).zip(LASTING_KEYS).filter(|(bit, _)| lost & (1 << bit) != 0) {
                scene.server.run(&["DEL", &format!("lh1:queue:{{q}}{suffix}")]);
            }
            assert_eq!(is_damaged(scene).await, lost != 31, "{lost:05b}");
        });
    }
}

#[test]
fn stray_members_are_damage_until_they_are_removed() {
    play(async |scene| {
        scene.push("a").await;
        for suffix in [":due", ":oldest", ":failed"] {
            let index = format!("lh1:queue:{{q}}{suffix}");
            scene.server.run(&["ZADD", &index, "1", "x", "1", "y"]);
            assert!(is_damaged(scene).await, "{suffix}");
            scene.server.run(&["ZREM", &index, "x", "y"]);
            assert!(!is_damaged(scene).await);
        }
    });
}

#[test]
fn stranded_jobs_stay_visible_after_later_work() {
    play(async |scene| {
        scene.push("a1 b1").await;
        scene.server.run(&["DEL", "lh1:queue:{q}"]);
        scene.worker(4, obey).await;
        sleep(SECOND).await;
        scene.push("a2").await;
        assert_eq!(scene.begun_after(MINUTE).await, "a2");
        assert!(is_damaged(scene).await);
    });
}
