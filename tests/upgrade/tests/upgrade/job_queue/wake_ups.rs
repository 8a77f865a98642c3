//! The scores in `:idle` decide which worker is woken, and each version reads them in its own way. The clients are
//! processes, so these tests run in real time.

use std::collections::HashMap;
use std::time::Duration;

use leasehold_tests::observe::Monitor;
use leasehold_tests::units::MS;
use tokio::time::sleep;

use super::*;

/// As in the client's command `throttle`.
const RETRY_MS: u64 = 100;

/// An idle worker looks after 999 ms, unless it watches a due time.
const REGULAR_LOOK_SECONDS: f64 = 0.99;

/// Starts a worker for each letter of `versions`. Their looks are spread over a second.
async fn start_workers(fleet: &Fleet, versions: &str, verb: &str) -> (Vec<Client>, Log) {
    let log = Log::of(&mut []).await;
    let mut workers = Vec::new();
    for version in versions.chars() {
        workers.push(if version == 'A' { fleet.a("queue").await } else { fleet.b("queue").await });
    }
    for worker in &mut workers {
        worker.run(&format!("queue {verb} {}", log.0.path().display())).await;
        sleep(Duration::from_millis(1000 / versions.len() as u64)).await;
    }
    (workers, log)
}

/// Pushes one job, and waits until it has been throttled 40 times.
async fn throttle(producer: &mut Client, log: &Log) {
    assert_eq!(producer.ask("queue push a 1").await, "Added");
    eventually(PATIENCE, "the job is retried", async || log.runs().len() > 40).await;
}

/// Counts the looks that found a due key: those of a worker that watched or was woken, and the regular ones.
///
/// A look removes its listener from `:idle`, and adds it again unless a key is due. A wake-up removes it too.
fn successful_looks(commands: &[String]) -> (usize, usize) {
    let mut idle_since = HashMap::new();
    let mut timely = 0;
    let mut regular = 0;
    for script in commands.chunk_by(|_, next| next.contains(" lua] ")) {
        let time: f64 = script[0].split(' ').next().and_then(|it| it.parse().ok()).expect("a time");
        let listener_of = |verb| {
            let line = script.iter().find(|it| it.contains(verb) && it.contains(":idle\""))?;
            line.rsplit(' ').next()
        };
        if let Some(listener) = listener_of("ZADD") {
            idle_since.insert(listener, time);
        } else if let Some(listener) = listener_of("ZREM") {
            let idle_for = idle_since.remove(listener).map_or(0.0, |since| time - since);
            let is_look = script[0].ends_with(listener);
            if is_look && idle_for >= REGULAR_LOOK_SECONDS {
                regular += 1;
            } else if is_look {
                timely += 1;
            }
        }
    }
    (timely, regular)
}

#[tokio::test]
async fn first_worker_of_another_version_shares_the_jobs() {
    both_ways(async |fleet| {
        let (workers, log) = start_workers(fleet, "BAAAA", "work").await;
        let mut producer = fleet.a("queue").await;
        for key in 0..200 {
            assert_eq!(producer.ask(&format!("queue push {key} 1")).await, "Added");
            sleep(30 * MS).await;
        }
        sees(&mut producer, "queue status", EMPTY).await;
        let share = log.runs().iter().filter(|run| run[3] == workers[0].pid()).count();
        println!("it ran {share} of 200 jobs");
        assert!((10..100).contains(&share), "an even share is 40");
    })
    .await;
}

/// If nobody watched the due time, only regular looks would find the retries.
#[tokio::test]
async fn mixed_workers_start_retries_on_time() {
    both_ways(async |fleet| {
        let (mut workers, log) = start_workers(fleet, "AB", "throttle").await;
        let monitor = Monitor::of(&fleet.server);
        throttle(&mut workers[0], &log).await;
        let starts = Vec::from_iter(log.runs().iter().map(|run| run[1].parse::<u64>().unwrap()));
        let gaps = Vec::from_iter(starts.windows(2).map(|pair| pair[1] - pair[0]));
        println!("milliseconds between the runs: {gaps:?}");
        assert!(gaps.iter().all(|gap| *gap >= RETRY_MS));
        let (timely, regular) = successful_looks(&monitor.commands(&fleet.server).await);
        println!("{timely} timely and {regular} regular looks found a retry");
        assert!(timely > 0 && regular <= gaps.len() / 10);
    })
    .await;
}

/// The bound is the benchmark's. With 0.1.2 alone, each idle worker comes to look and pick for each retry.
#[tokio::test]
async fn retries_do_not_wake_all_upgraded_workers() {
    both_ways(async |fleet| {
        let (mut workers, log) = start_workers(fleet, "AB", "throttle").await;
        for _ in 0..10 {
            let mut worker = fleet.current("queue").await;
            worker.run(&format!("queue throttle {}", log.0.path().display())).await;
            workers.push(worker);
        }
        fleet.server.reset_stats().await;
        throttle(&mut workers[0], &log).await;
        let scripts = fleet.server.command_calls().await.of(&["evalsha"]);
        let runs = log.runs().len() as u64;
        println!("{scripts} scripts for {runs} runs");
        assert!(scripts <= 15 * runs);
    })
    .await;
}
