use futures_util::future::join;
use leasehold_simulation::Loss;

use super::*;
use crate::client::count_recorded;

async fn take_20_ms(_: Delivery) -> Result<(), Failure> {
    sleep(20 * MS).await;
    Ok(())
}

#[test]
fn keys_run_side_by_side_up_to_the_slots() {
    play(async |scene| {
        scene.push("a1… a2 b1… c1").await;
        scene.worker(2, obey).await;
        assert_eq!(scene.begun_after(59 * SECOND).await, "a1… b1…");
        assert_eq!(scene.begun_after(2 * SECOND).await, "c1 a2");
        assert_eq!(scene.reported(""), 0);
        scene.assert_empty();
    });
}

#[test]
fn turn_ends_after_50_ms() {
    play(async |scene| {
        scene.push("a1 a2 a3 a4 a5 b1 b2 b3 b4").await;
        scene.worker(1, take_20_ms).await;
        assert_eq!(scene.begun_after(SECOND / 2).await, "a1 a2 a3 b1 b2 b3 a4 a5 b4");
    });
}

#[test]
fn other_code_acts_between_two_jobs() {
    play(async |scene| {
        scene.push("a1 a2 b1").await;
        scene.worker(1, take_20_ms).await;
        while scene.begun_after(MS).await.is_empty() {}
        let guard = scene.queue.lock("a").unwrap().acquire().await.unwrap();
        assert_eq!(scene.begun_after(5 * SECOND).await, "b1");
        scene.push("b2").await;
        assert_eq!(scene.begun_after(50 * MS).await, "b2", "the waiting key occupies no slot");
        drop(guard);
        assert_eq!(scene.begun_after(20 * MS).await, "a2");
    });
}

#[test]
fn busy_lock_does_not_starve_its_key() {
    play(async |scene| {
        let lock = scene.queue.lock("a").unwrap();
        let hog = async || {
            for _ in 0..4 {
                let _guard = lock.acquire_within(MINUTE).await.unwrap();
                sleep(2 * SECOND).await;
            }
        };
        let check = async {
            scene.push("a1 b b b b b b b b b b").await;
            let handler = async |_job| {
                sleep(700 * MS).await;
                Ok(())
            };
            scene.worker(1, handler).await;
            assert!(scene.begun_after(6 * SECOND).await.contains("a1"));
        };
        Box::pin(join(join(hog(), hog()), check)).await;
    });
}

#[test]
fn worker_waits_for_a_bounded_number_of_locks() {
    play(async |scene| {
        let mut guards = Vec::new();
        for key in (0..100).map(|number| number.to_string()) {
            guards.push(scene.queue.lock(&key).unwrap().acquire().await.unwrap());
            scene.queue.push(&key, "").await.unwrap();
        }
        scene.push("a1").await;
        let worker = scene.worker(8, obey).await;
        assert_eq!(scene.begun_after(2500 * MS).await, "a1");
        assert_eq!(worker.session.statistics().tracked, 64);
        drop(guards);
        sleep(2 * SECOND).await;
        scene.assert_empty();
    });
}

#[test]
fn push_wakes_one_living_worker_and_polling_is_the_fallback() {
    play(async |scene| {
        let workers =
            [scene.worker(1, obey).await, scene.worker(1, obey).await, scene.worker(1, obey).await];
        sleep(100 * MS).await;
        scene.kill(&workers[2]);
        scene.server.start_recording();
        scene.push("a1").await;
        assert_eq!(scene.begun_after(30 * MS).await, "a1");
        assert_eq!(count_recorded(&scene.server, "message"), 1);
        scene.kill(&workers[1]);
        scene.server.lose_message(workers[0].process.name());
        scene.push("a2").await;
        assert_eq!(scene.begun_after(1050 * MS).await, "a2");
    });
}

#[test]
fn idle_session_looks_once_a_second() {
    play(async |scene| {
        let worker = scene.worker(4, obey).await;
        let (process, queue) = (worker.process.clone(), worker.queue.clone());
        tokio::spawn(async move { process.run(queue.work(4, obey)).await });
        scene.push(&"a b c d e ".repeat(20)).await;
        sleep(SECOND).await;
        let before = worker.session.statistics().looks;
        sleep(MINUTE).await;
        assert!((55..=61).contains(&(worker.session.statistics().looks - before)));
    });
}

#[test]
fn job_can_run_longer_than_ten_minutes() {
    play_with(QueueOptions::default().time_limit(168 * HOUR), async |scene| {
        let handler = async |_job| {
            sleep(11 * MINUTE).await;
            Ok(())
        };
        scene.push("a1").await;
        scene.worker(2, handler).await;
        scene.worker(2, handler).await;
        assert_eq!(scene.begun_after(12 * MINUTE).await, "a1");
        scene.assert_empty();
    });
}

#[test]
fn lost_reply_to_a_finish_repeats_and_skips_nothing() {
    play(async |scene| {
        scene.push("a1 a2 a3 a4").await;
        let worker = scene.worker(1, take_20_ms).await;
        while scene.begun_after(MS).await != "a2" {}
        scene.server.lose_reply(worker.process.name(), Loss::Break);
        assert_eq!(scene.begun_after(SECOND).await, "a3 a4");
        scene.assert_empty();
    });
}

#[test]
fn worker_reports_refusals_backs_off_and_continues() {
    play(async |scene| {
        scene.worker(1, obey).await;
        scene.server.answer_scripts(Some("-NOPERM not today"));
        sleep(MINUTE).await;
        assert!((10..30).contains(&scene.reported("not today")), "{:?}", scene.reports);
        scene.server.answer_scripts(None);
        scene.push("a1").await;
        assert_eq!(scene.begun_after(6 * SECOND).await, "a1");
    });
}

#[test]
fn distant_worker_runs_every_job_once() {
    play(async |scene| {
        scene.worker(4, obey).await;
        sleep(SECOND).await;
        scene.network.set_round_trip(400 * MS);
        scene.push("a1 a2 a3").await;
        assert_eq!(scene.begun_after(20 * SECOND).await, "a1 a2 a3");
        scene.assert_empty();
    });
}
