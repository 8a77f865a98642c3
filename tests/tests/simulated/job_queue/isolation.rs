//! The trouble of some keys or workers stays with them.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use futures_util::future::join_all;
use leasehold_queue::PushError;

use super::*;

#[test]
fn reserve_is_closed_only_while_a_key_keeps_failing() {
    let options = QueueOptions::default().max_backlog(100_000).backoff(MINUTE, MINUTE);
    play_with(options, async |scene| {
        scene.push("a! b! c! d! e! f! g! h! i! j! k! r?").await;
        scene.worker(4, obey).await;
        sleep(SECOND).await;
        let push = async |key: char| scene.queue.push(&key.to_string(), [b'x'; 100]).await;
        let refusal =
            join_all(('a'..='k').cycle().take(1000).map(push)).await.pop().unwrap().unwrap_err();
        assert!(refusal.to_string().contains("keeps failing"), "{refusal}");
        assert!((89_700..=90_000).contains(&scene.queue.status().await.unwrap().bytes));
        for attempts in 1..=5 {
            while scene.first("r").await.attempts < attempts {
                push('z').await.unwrap();
                sleep(SECOND).await;
            }
            let pushed = push('r').await;
            assert_eq!(
                matches!(pushed, Err(PushError::KeyFull { is_failing: true, .. })),
                attempts == 5
            );
        }
        scene.queue.retry(&scene.first("r").await).await.unwrap();
        push('r').await.unwrap();
        scene.queue.clear("a").await.unwrap();
        push('b').await.unwrap();
    });
}

#[test]
fn jobs_spread_over_idle_workers() {
    play(async |scene| {
        let counts = [(); 4].map(|()| Arc::new(AtomicU32::new(0)));
        for count in counts.clone() {
            let handler = move |job| {
                count.fetch_add(1, Relaxed);
                obey(job)
            };
            scene.worker(100, handler).await;
        }
        for key in 0..100 {
            sleep(10 * MS).await;
            scene.queue.push(&key.to_string(), "…").await.unwrap();
        }
        assert!(counts.iter().all(|count| count.load(Relaxed) >= 12), "{counts:?}");
    });
}

#[test]
fn retry_wakes_one_of_many_workers() {
    play(async |scene| {
        for _ in 0..30 {
            scene.worker(4, async |_| Err(Failure::retry_after(100 * MS, "later"))).await;
        }
        scene.push("a").await;
        let before = scene.server.commands();
        let runs = scene.begun_after(10 * SECOND).await.split(' ').count() as u64;
        let commands = scene.server.commands() - before;
        assert!(runs > 85 && commands < 15 * runs, "{commands} commands for {runs} runs");
    });
}

/// The advice of `retry_after` for a worker that always sends its jobs back. It looks right after each run, so it is also the first
/// to look a second later.
#[test]
fn jitter_moves_a_throttled_job_to_another_worker() {
    for (jitter_ms, jobs_left) in [(0, 1), (1000, 0)] {
        play(async move |scene| {
            fastrand::seed(1); // The simulation has this thread to itself.
            let throttle = async move |_| {
                Err(Failure::retry_after(SECOND + fastrand::u32(..=jitter_ms) * MS, "later"))
            };
            scene.worker(4, throttle).await;
            scene.push("a").await;
            sleep(500 * MS).await;
            scene.worker(4, succeed).await;
            sleep(30 * SECOND).await;
            assert_eq!(scene.queue.status().await.unwrap().jobs, jobs_left);
        });
    }
}

/// Delays the first run of each job until its payload's milliseconds have passed. The second run takes an hour.
async fn delay_once(job: Delivery) -> Result<(), Failure> {
    match (str::from_utf8(job.payload())?[1..].parse::<u32>()? * MS)
        .checked_sub(job.age() + 20 * MS)
    {
        Some(left) => Err(Failure::retry_after(left + 20 * MS, "later")),
        None => {
            sleep(HOUR).await;
            Ok(())
        }
    }
}

#[test]
fn full_worker_hands_the_watch_on() {
    play(async |scene| {
        for _ in 0..3 {
            scene.worker(1, delay_once).await;
        }
        scene.push("a200 b300 c400").await;
        scene.begun_after(150 * MS).await;
        for job in ["a200", "b300", "c400"] {
            assert_eq!(scene.begun_after(100 * MS).await, job);
        }
    });
}

#[test]
fn frozen_watcher_delays_a_retry_by_a_second() {
    play(async |scene| {
        scene.push("a500").await;
        let watcher = scene.worker(4, delay_once).await;
        assert_eq!(scene.begun_after(400 * MS).await, "a500");
        scene.worker(4, delay_once).await;
        watcher.process.freeze();
        assert_eq!(scene.begun_after(1100 * MS).await, "a500");
    });
}

#[test]
fn large_jobs_are_recorded_at_once_after_an_outage() {
    play(async |scene| {
        let payload = "x".repeat(1_000_000) + "…";
        for key in 0..64 {
            scene.queue.push(&key.to_string(), &payload).await.unwrap();
        }
        scene.worker(64, obey).await;
        sleep(59 * SECOND).await;
        scene.server.restart(4 * SECOND);
        scene.network.set_round_trip(200 * MS);
        sleep(6500 * MS).await;
        scene.assert_empty();
    });
}
