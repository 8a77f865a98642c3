//! The order within an account, and fairness between accounts.

use std::collections::BTreeMap;

use leasehold::redis::AsyncTypedCommands;
use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;

use super::Queue;
use crate::program::{Program, after};

const ACCOUNTS: u32 = 10;
const JOBS_PER_BATCH: u32 = 50;
const BATCHES: u32 = 6;

/// Job `n` adds `n`, so a balance shows which jobs were committed.
fn balance_after(job: u32) -> u32 {
    (1..=job).sum()
}

/// Begins to submit a batch for each account, and waits until a slow job in it runs, so that a fault can interrupt that job.
/// Returns the submitter, the worker, which it removes from `workers`, and the job.
async fn begin_batch(
    queue: &Queue,
    workers: &mut Vec<Program>,
    batch: u32,
) -> (Program, Program, String) {
    let first = batch * JOBS_PER_BATCH + 1;
    let slow = format!("{batch} {}", first + 5);
    let mut jobs = String::new();
    for job in first..first + JOBS_PER_BATCH {
        for account in 0..ACCOUNTS {
            let millis = if format!("{account} {job}") == slow { 3000 } else { 10 };
            jobs += &format!("{account} {job} {job} {millis}\n");
        }
    }
    let submitter = queue.submit(&jobs);
    let started = format!("started {slow} ");
    let find = || workers.iter().position(|worker| worker.printed().contains(&started));
    eventually(6 * TIMEOUT, &started, async || find().is_some()).await;
    let index = find().unwrap();
    (submitter, workers.remove(index), slow)
}

#[tokio::test]
async fn order_survives_deployment_kill_freeze_and_restart() {
    // Only the process is killed, so the file needs no fsync.
    let server = Server::builder().arg("--appendonly", "yes").arg("--appendfsync", "no").start();
    let mut queue = Queue::on(server).await;
    let mut workers = Vec::from([(); 3].map(|()| queue.worker(4)));
    let mut printed = String::new();

    for batch in 0..3 {
        let (submitter, busy, _) = begin_batch(&queue, &mut workers, batch).await;
        busy.signal(Signal::TERM);
        for old in std::mem::replace(&mut workers, vec![queue.worker(4)]) {
            workers.push(queue.worker(4));
            old.line("working ").await; // it handles signals
            printed += &old.stop(Signal::TERM).await;
        }
        printed += &busy.finish().await;
        submitter.finish().await;
    }
    let [started, committed] = ["started ", "committed "].map(|it| after(&printed, it).len());
    assert_eq!(started, committed, "a deployment interrupts no job");

    let (submitter, killed, killed_job) = begin_batch(&queue, &mut workers, 3).await;
    killed.signal(Signal::KILL);
    printed += &killed.exit().await.1;
    workers.push(queue.worker(4));
    submitter.finish().await;

    let (submitter, frozen, frozen_job) = begin_batch(&queue, &mut workers, 4).await;
    frozen.signal(Signal::STOP);
    let overtaken = format!("committed {frozen_job}\n");
    let is_overtaken = async || workers.iter().any(|it| it.printed().contains(&overtaken));
    eventually(6 * TIMEOUT, &overtaken, is_overtaken).await;
    frozen.signal(Signal::CONT);
    workers.push(frozen);
    submitter.finish().await;

    let (submitter, worker, _) = begin_batch(&queue, &mut workers, 5).await;
    workers.push(worker);
    queue.server.restart();
    queue.redis = queue.server.connection().await;
    eventually(TIMEOUT, "the data is loaded", async || queue.redis.exists("a").await.is_ok()).await;
    submitter.finish().await;
    queue.drained().await;
    for worker in workers {
        printed += &worker.stop(Signal::TERM).await;
    }

    for job in [killed_job, frozen_job] {
        assert!(after(&printed, &format!("started {job} ")).len() > 1, "{job} was not repeated");
    }
    assert_eq!(queue.dead_letters().await, [""; 0]);
    for account in 0..ACCOUNTS {
        assert_ran_in_order(&queue, &printed, account).await;
    }
}

async fn assert_ran_in_order(queue: &Queue, printed: &str, account: u32) {
    let jobs = 1..=BATCHES * JOBS_PER_BATCH;
    let balances: Vec<_> = jobs.clone().map(|job| balance_after(job).to_string()).collect();
    assert_eq!(queue.list(&format!("balances:{account}")).await, balances, "commits of {account}");

    // Balances only grow, so the lowest that a job has read is that of its first start.
    let mut first_starts = BTreeMap::<u32, u32>::new();
    for line in after(printed, &format!("started {account} ")) {
        let words: Vec<_> = line.split(' ').collect();
        let lowest = first_starts.entry(words[0].parse().unwrap()).or_insert(u32::MAX);
        *lowest = words[3].parse::<u32>().unwrap().min(*lowest);
    }
    let expected = jobs.map(|job| (job, balance_after(job - 1))).collect();
    assert_eq!(first_starts, expected, "first starts of {account}");
}

#[tokio::test]
async fn busy_account_does_not_starve_the_others() {
    let busy: String = (1..=50).map(|job| format!("busy {job} 1 0\n")).collect();
    let queue = Queue::with_jobs(&(busy + "a 1 1 0\na 2 1 0\nb 1 1 0\n")).await;
    let worker = queue.worker(1);
    queue.drained().await;
    let printed = worker.stop(Signal::INT).await;
    let expected = ["busy 1", "a 1", "b 1", "busy 2", "a 2", "busy 3", "busy 4"];
    assert_eq!(after(&printed, "committed ")[..7], expected);
}

#[tokio::test]
async fn worker_fills_its_slots_and_no_more() {
    let jobs: String = (0..9).map(|account| format!("{account} 1 1 1000\n")).collect();
    let queue = Queue::with_jobs(&jobs).await;
    let worker = queue.worker(3);
    queue.drained().await;
    let mut running = 0;
    let mut most = 0;
    for line in worker.stop(Signal::TERM).await.lines() {
        running +=
            i32::from(line.starts_with("started ")) - i32::from(line.starts_with("committed "));
        most = most.max(running);
    }
    assert_eq!(most, 3);
}

#[tokio::test]
async fn sigterm_finishes_only_the_running_job() {
    let queue = Queue::with_jobs("a 1 1 3000\na 2 1 0\n").await;
    let worker = queue.worker(2);
    worker.line("started a 1 ").await;
    worker.stop(Signal::TERM).await;
    assert_eq!(queue.list("balances:a").await, ["1"]);
    assert_eq!(queue.list("jobs:a").await, ["a 2 1 0"]);
}

#[tokio::test]
async fn drained_queue_keeps_only_the_balances() {
    let mut queue = Queue::with_jobs("a 1 1 0\n").await;
    let _worker = queue.worker(1);
    queue.drained().await;
    for key in queue.server.keys().await {
        let is_permanent = queue.redis.ttl(&key).await.unwrap().raw() == -1;
        assert_eq!(is_permanent, key.ends_with(b":balances:a"), "{}", key.escape_ascii());
    }
}
