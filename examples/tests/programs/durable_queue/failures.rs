//! Retries, dead letters and bounds.

use leasehold::redis::AsyncTypedCommands;
use leasehold_tests::eventually;
use leasehold_tests::scene::TIMEOUT;

use super::{Queue, key};
use crate::program::after;

#[tokio::test]
async fn failed_job_is_retried_in_place() {
    let mut queue = Queue::with_jobs("a 1 -5 0\na 2 100 0\nb 1 1 0\n").await;
    let worker = queue.worker(1);
    assert_eq!(worker.line("failed a 1: ").await, "insufficient funds");
    worker.line("committed b 1").await; // the backoff leaves the only slot free
    queue.redis.rpush(key("balances:a"), 7).await.unwrap();
    queue.drained().await;
    assert_eq!(queue.list("balances:a").await, ["7", "2", "102"]);
    assert_eq!(queue.dead_letters().await, [""; 0]);
}

#[tokio::test]
async fn fifth_failure_makes_a_dead_letter() {
    let queue = Queue::with_jobs("a 1 -5 0\na 2 100 0\n").await;
    let worker = queue.worker(2);
    queue.drained().await;
    assert_eq!(queue.dead_letters().await, ["a 1 -5 0: insufficient funds"]);
    assert_eq!(queue.list("balances:a").await, ["100"]);

    // Tokens are the server's time in µs.
    let token = |line: &&str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    let tokens: Vec<_> = after(&worker.printed(), "started a 1 ").iter().map(token).collect();
    assert_eq!(tokens.len(), 5);
    assert!(tokens[4] - tokens[0] > 7_000_000, "no backoff: {tokens:?}");
}

#[tokio::test]
async fn hanging_job_times_out() {
    let queue = Queue::with_jobs("a 1 1 600000\n").await;
    let worker = queue.worker(2);
    let is_retried = async || after(&worker.printed(), "started a 1 ").len() == 2;
    eventually(6 * TIMEOUT, "a second attempt", is_retried).await;
    assert_eq!(after(&worker.printed(), "failed a 1: "), ["timed out"]);
}

#[tokio::test]
async fn crashes_count_as_attempts() {
    let queue = Queue::with_jobs("a 1 1 600000\na 2 100 0\n").await;
    for _ in 0..5 {
        let worker = queue.worker(1);
        worker.line("started a 1 ").await;
        drop(worker);
        queue.end_lease("a").await;
    }
    let worker = queue.worker(1);
    queue.drained().await;
    assert_eq!(after(&worker.printed(), "started a 1 "), [""; 0]);
    assert_eq!(queue.dead_letters().await, ["a 1 1 600000: interrupted"]);
    assert_eq!(queue.list("balances:a").await, ["100"]);
}

#[tokio::test]
async fn jobs_that_crash_together_twice_run_apart() {
    let queue = Queue::with_jobs("a 1 1 4000\nb 1 1 4000\n").await;
    for _ in 0..2 {
        let worker = queue.worker(2);
        tokio::join!(worker.line("started a "), worker.line("started b "));
        drop(worker);
        tokio::join!(queue.end_lease("a"), queue.end_lease("b"));
    }
    let worker = queue.worker(2);
    queue.drained().await;
    let printed = worker.printed();
    let events: Vec<_> = printed.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(events, ["working", "started", "committed", "started", "committed"]);
}

#[tokio::test]
async fn unparsable_jobs_become_dead_letters() {
    let mut queue = Queue::with_jobs("a 1 100 0\n").await;
    queue.redis.lpush(key("jobs:a"), &[&b"\xff"[..], b"", b"nonsense"]).await.unwrap();
    let _worker = queue.worker(1);
    queue.drained().await;
    assert_eq!(queue.redis.llen(key("dead")).await, Ok(3));
    queue.redis.ltrim(key("dead"), 0, 0).await.unwrap();
    assert_eq!(queue.dead_letters().await, ["nonsense: expected ACCOUNT ID AMOUNT MILLISECONDS"]);
    assert_eq!(queue.list("balances:a").await, ["100"]);
}

#[tokio::test]
async fn full_dead_letter_list_blocks_only_failed_accounts() {
    let mut queue = Queue::with_jobs("a 1 100 0\nb 1 1 0\n").await;
    queue.redis.lpush(key("jobs:a"), "nonsense").await.unwrap();
    queue.redis.rpush(key("dead"), vec!["old"; 10_000]).await.unwrap();
    let worker = queue.worker(1);
    assert!(worker.line("postponed a: ").await.contains("too many dead letters"));
    worker.line("committed b 1").await;
    assert_eq!(queue.list("jobs:a").await, ["nonsense", "a 1 100 0"]);

    queue.redis.del(key("dead")).await.unwrap();
    worker.line("committed a 1").await;
    assert_eq!(queue.dead_letters().await.len(), 1);
}

#[tokio::test]
async fn full_account_refuses_jobs_until_it_has_room() {
    let mut queue = Queue::with_jobs("").await;
    queue.redis.rpush(key("jobs:a"), vec!["old"; 9_999]).await.unwrap();
    let jobs = "a 1 1 0\nb 1 1 0\na 2 1 0\n";
    let (success, printed) = queue.submit(jobs).exit().await;
    assert!(
        !success && printed.contains("line 3") && printed.contains("too many jobs"),
        "{printed}"
    );

    queue.redis.ltrim(key("jobs:a"), -1, -1).await.unwrap();
    queue.submit(jobs).finish().await;
    assert_eq!(queue.list("jobs:a").await, ["a 1 1 0", "a 2 1 0"]);
}

#[tokio::test]
async fn submit_stops_at_a_bad_line() {
    let queue = Queue::with_jobs("").await;
    for bad in ["a 2", "a 2 much 0", &format!("{} 2 1 0", "a".repeat(129))] {
        let (success, printed) =
            queue.submit(&format!("a 1 1 0\r\n\n{bad}\na 3 1 0\n")).exit().await;
        assert!(!success && printed.contains("line 3"), "{printed}");
        assert_eq!(queue.list("jobs:a").await, ["a 1 1 0"]);
    }
}
