//! The guide's advice for a worker that fails every job, beside two that have a backlog. All times are a sixtieth of the defaults.

use super::*;

const KEYS: u32 = 160;
const JOB_TIME: std::time::Duration = SECOND;

fn options() -> QueueOptions {
    QueueOptions::default().backoff(SECOND / 60, MINUTE / 60)
}

/// Returns the broken worker when the others have had the time for all jobs.
async fn work_beside(scene: &Scene, rest: std::time::Duration, failure: fn() -> Failure) -> Worker {
    for key in 0..KEYS {
        scene.queue.push(&key.to_string(), "").await.unwrap();
    }
    for _ in 0..2 {
        let convert = async |_| {
            sleep(JOB_TIME).await;
            Ok(())
        };
        scene.worker(2, convert).await;
    }
    let fail = async move |_| {
        sleep(rest).await;
        Err(failure())
    };
    let broken = scene.worker(4, fail).await;
    sleep(KEYS * JOB_TIME / 3).await;
    broken
}

fn full_disk() -> Failure {
    "the disk is full".into()
}

#[test]
fn blocked_keys_run_after_the_repair() {
    play_with(options(), async |scene| {
        let broken = work_beside(scene, MS, full_disk).await;
        let blocked = scene.queue.status().await.unwrap().blocked_keys;
        assert!(blocked > u64::from(KEYS / 4), "{blocked}");
        broken.session.drain(SECOND).await.unwrap();
        scene.queue.retry_all().await.unwrap();
        sleep(KEYS * JOB_TIME / 3).await;
        scene.assert_empty();
    });
}

#[test]
fn each_precaution_blocks_no_key() {
    let precautions: [(_, _, fn() -> Failure); 3] = [
        (options(), MS, || Failure::retry_after(JOB_TIME, "the disk is full")),
        (options(), JOB_TIME, full_disk),
        (options().attempts(2000), MS, full_disk),
    ];
    for (options, rest, failure) in precautions {
        play_with(options, async move |scene| {
            let broken = work_beside(scene, rest, failure).await;
            assert!(scene.reported("the disk is full") > 0);
            assert_eq!(scene.queue.status().await.unwrap().blocked_keys, 0);
            // The last jobs can keep returning to the broken worker. How many depends on the random part of the backoff.
            broken.session.drain(2 * JOB_TIME).await.unwrap();
            let left = u32::try_from(scene.queue.status().await.unwrap().jobs).unwrap();
            // Their backoff has to end, and a worker may need its next look to notice that. Then four slots share them.
            sleep(2 * SECOND + left.div_ceil(4) * JOB_TIME).await;
            scene.assert_empty();
        });
    }
}
