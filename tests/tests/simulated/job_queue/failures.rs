use leasehold_queue::{JobState, Pushed};
use leasehold_testing::Bytes;

use super::*;

#[test]
fn defaults_outlast_an_outage_and_then_block_the_key() {
    play(async |scene| {
        scene.push("a1? a2 b1").await;
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(100 * MS).await, "a1? b1", "a backoff occupies no slot");
        sleep(18 * MINUTE).await;
        assert_eq!(scene.reported("is blocked"), 0);
        let times = Vec::from_iter(scene.begun.lock().unwrap().iter().map(|(_, at)| *at));
        assert!(times.windows(2).all(|pair| (SECOND..61 * SECOND).contains(&(pair[1] - pair[0]))));
        assert_eq!(scene.begun_after(7 * MINUTE).await, ["a1?"; 29].join(" "));
        let job = scene.first("a").await;
        assert_eq!(
            (job.state, job.attempts, job.error.as_deref()),
            (JobState::Blocked, 30, Some("not now"))
        );
        assert_eq!((scene.reported("is retried in"), scene.reported("is blocked")), (29, 1));
    });
}

#[test]
fn panic_and_time_limit_use_attempts() {
    play_with(QueueOptions::default().time_limit(SECOND), async |scene| {
        scene.push("a1").await;
        let handler = async |job: Delivery| match job.attempt() {
            1 => panic!("this panic is part of the test"),
            2 => std::future::pending().await,
            _ => Ok(()),
        };
        scene.worker(1, handler).await;
        assert_eq!(scene.begun_after(5 * SECOND).await, "a1 a1 a1");
        assert_eq!(
            (scene.reported("panicked: this panic"), scene.reported("1s (time_limit)")),
            (1, 1)
        );
        scene.assert_empty();
    });
}

#[test]
fn named_delay_uses_no_attempt_and_lasts_as_long_as_it_says() {
    play_with(QueueOptions::default().attempts(1), async |scene| {
        scene.push("a b").await;
        scene
            .worker(1, async |job| {
                Err(Failure::retry_after(
                    if job.key() == "a" { 300 * MS } else { 99 * HOUR },
                    "busy",
                ))
            })
            .await;
        assert_eq!(scene.begun_after(800 * MS).await, "a b a a");
        let job = scene.first("b").await;
        assert!(
            matches!(job.state, JobState::Delayed(it) if it.as_secs() == 99 * 3600 - 1)
                && job.attempts == 0,
            "{job:?}"
        );
    });
}

#[test]
fn job_that_outlives_its_handler_keeps_lock_and_slot() {
    play_with(QueueOptions::default().time_limit(SECOND), async |scene| {
        scene.push("a1… b1").await;
        scene.worker(1, async |job| tokio::spawn(obey(job)).await?).await;
        assert_eq!(scene.begun_after(5 * SECOND).await, "a1…");
        assert_eq!(scene.first("a").await.attempts, 1);
        scene.worker(1, succeed).await;
        assert_eq!(scene.begun_after(54 * SECOND).await, "b1");
        assert_eq!(scene.begun_after(2 * SECOND).await, "a1…");
    });
}

#[test]
fn dead_letter_can_be_pushed_again_and_goes_last_when_retried() {
    play_with(QueueOptions::default().dead_letters(), async |scene| {
        scene.queue.push_once("a", "1", "a1!").await.unwrap();
        scene.push("a2…").await;
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "a1! a2…");
        assert_eq!(scene.reported("dead letter"), 1);
        assert_eq!(scene.queue.push_once("a", "1", "a3").await.unwrap(), Pushed::Added);
        assert_eq!(scene.queue.retry_all().await.unwrap(), 1);
        assert_eq!(scene.begun_after(MINUTE).await, "a3 a1!");
        let letter = scene.queue.failed_jobs(None).await.unwrap().jobs.remove(0);
        assert_eq!((letter.state, &*letter.id), (JobState::Dead, "1"));
        assert!(scene.queue.delete(&letter).await.unwrap());
        scene.assert_empty();
    });
}

#[test]
fn full_dead_letters_block_the_key_until_there_is_room() {
    play_with(QueueOptions::default().dead_letters().max_backlog(10_000), async |scene| {
        scene.push("a! a! a! b! b! b! c").await;
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "a! b! c a! b! a! b!");
        let failed = scene.queue.failed_jobs(None).await.unwrap().jobs;
        assert_eq!((failed[4].state, failed[5].state), (JobState::Dead, JobState::Blocked));
        assert!(
            scene.queue.delete(&failed[0]).await.unwrap()
                && scene.queue.retry(&failed[5]).await.unwrap()
        );
        sleep(SECOND).await;
        let status = scene.queue.status().await.unwrap();
        assert_eq!((status.jobs, status.dead_letters), (0, 5));
    });
}

#[test]
fn lost_lock_cancels_the_job_and_uses_no_attempt() {
    play(async |scene| {
        scene.push("a1…").await;
        scene.worker(4, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "a1…");
        scene.queue.lock("a").unwrap().force_release(|_| true).await.unwrap();
        assert_eq!(scene.begun_after(SECOND).await, "a1…");
        scene.server.restart(45 * SECOND);
        assert_eq!(scene.begun_after(50 * SECOND).await, "a1…");
        let job = scene.first("a").await;
        assert_eq!((job.attempts, job.crashes, scene.reported("was cancelled")), (0, 0, 2));
    });
}

#[test]
fn success_during_a_long_outage_counts() {
    play(async |scene| {
        scene.push("a1… a2").await;
        scene.worker(4, obey).await;
        sleep(59 * SECOND).await;
        scene.server.restart(MINUTE);
        assert_eq!(scene.begun_after(65 * SECOND).await, "a1… a2");
    });
}

#[test]
fn fatal_job_takes_no_other_with_it() {
    play(async |scene| {
        scene.push("a b c fatal g h").await;
        let handler = async |_job| {
            sleep(300 * MS).await;
            Ok(())
        };
        for _ in 0..5 {
            let worker = scene.worker(16, handler).await;
            let began = Instant::now();
            while !scene.begun_after(100 * MS).await.contains("fatal") {
                assert!(began.elapsed() < 45 * SECOND);
            }
            scene.kill(&worker);
        }
        scene.worker(16, handler).await;
        assert!(!scene.begun_after(MINUTE).await.contains("fatal"));
        let job = scene.first("f").await;
        assert_eq!((job.state, job.attempts, job.crashes), (JobState::Blocked, 0, 5));
        assert_eq!(
            (scene.queue.status().await.unwrap().jobs, scene.reported("crashed five times")),
            (1, 1)
        );
    });
}

#[test]
fn waiting_suspects_leave_other_jobs_alone() {
    play(async |scene| {
        scene.push("a… b… c…").await;
        for _ in 0..2 {
            let worker = scene.worker(4, obey).await;
            assert_eq!(scene.begun_after(SECOND).await.split(' ').count(), 3);
            scene.kill(&worker);
            sleep(40 * SECOND).await;
        }
        scene.worker(2, obey).await;
        assert_eq!(scene.begun_after(10 * SECOND).await.split(' ').count(), 1);
        scene.push("d").await;
        assert_eq!(scene.begun_after(50 * MS).await, "d");
        sleep(3 * MINUTE).await;
        scene.assert_empty();
    });
}

#[test]
fn evicted_jobs_are_skipped_and_reported() {
    for (evicted, report) in
        [("lh1:queue:{q}:jobs", "lost at least 2 jobs"), ("lh1:queue:{q}", "lost at least 1 jobs")]
    {
        play(async move |scene| {
            scene.push("a1 a2").await;
            scene.server.remove(&Bytes(evicted.into()));
            scene.worker(1, obey).await;
            sleep(SECOND).await;
            scene.push("a3").await;
            assert_eq!(scene.begun_after(SECOND).await, "a3");
            assert_eq!((scene.reported(report), scene.queue.status().await.unwrap().bytes), (1, 0));
        });
    }
}

#[test]
fn blocking_work_learns_of_its_time_limit() {
    play_with(QueueOptions::default().time_limit(SECOND).backoff(MS, MS), async |scene| {
        scene.push("a").await;
        let until_cancelled = async |job: Delivery| {
            while !job.is_cancelled() {
                sleep(10 * MS).await;
            }
        };
        scene.worker(1, async move |job| Ok(tokio::spawn(until_cancelled(job)).await?)).await;
        assert_eq!(scene.begun_after(2500 * MS).await, "a a a");
    });
}

#[test]
fn busy_worker_does_not_starve_a_suspect() {
    play(async |scene| {
        scene.push("a…").await;
        for _ in 0..2 {
            let worker = scene.worker(1, obey).await;
            assert_eq!(scene.begun_after(SECOND).await, "a…");
            scene.kill(&worker);
            sleep(40 * SECOND).await;
        }
        scene.push("b… b… b…").await;
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(90 * SECOND).await, "a… b…");
    });
}
