//! The cache of the example `cache_fill`, with callers that are dropped and computations that go wrong.

#[path = "../../src/bin/cache_fill.rs"]
#[expect(dead_code, reason = "`short_runs` runs its `main`")]
mod example;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold::Session;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::{Server, eventually};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};

use example::{Entry, connect};

type Outcome = Result<String, Box<dyn std::error::Error + Send + Sync>>;

const SHORT_LIMIT: Duration = Duration::from_millis(300);

/// The entry in a session of its own.
async fn open(server: &Server, time_limit: Duration) -> (Entry, Session) {
    let session = session(&server.url()).await;
    let cache = connect(&server.url()).await.unwrap();
    (Entry::new(&session, cache, "entry", time_limit).unwrap(), session)
}

async fn compute_second() -> Outcome {
    Ok("second".to_owned())
}

/// Returns a caller that computes, a caller that waits, and the means to end the computation with `result`.
async fn two_callers(
    server: &Server,
    result: Result<&'static str, &'static str>,
) -> (JoinHandle<Outcome>, JoinHandle<Outcome>, Arc<Notify>) {
    let (entry, session) = open(server, TIMEOUT).await;
    let [begun, finish] = [(); 2].map(|()| Arc::new(Notify::new()));
    let signals = [begun.clone(), finish.clone()];
    let first = tokio::spawn(entry.clone().get_or_compute(move || {
        let [begun, finish] = signals.clone();
        async move {
            begun.notify_one();
            finish.notified().await;
            Ok(result?.to_owned())
        }
    }));
    timeout(TIMEOUT, begun.notified()).await.unwrap();
    let second = tokio::spawn(entry.get_or_compute(compute_second));
    eventually(TIMEOUT, "the caller waits", async || session.statistics().listening == 1).await;
    (first, second, finish)
}

#[tokio::test]
async fn computation_outlives_its_dropped_caller() {
    let server = Server::start();
    let (first, second, finish) = two_callers(&server, Ok("first")).await;
    first.abort();
    assert!(first.await.unwrap_err().is_cancelled());
    finish.notify_one();
    assert_eq!(second.await.unwrap().unwrap(), "first");
}

#[tokio::test]
async fn waiter_takes_over_after_a_failure() {
    let server = Server::start();
    let (first, second, finish) = two_callers(&server, Err("the query failed")).await;
    finish.notify_one();
    assert_eq!(first.await.unwrap().unwrap_err().to_string(), "the query failed");
    assert_eq!(second.await.unwrap().unwrap(), "second");
}

/// Each round is shorter than the time limit, and all rounds together are much longer.
#[tokio::test]
async fn time_limit_covers_all_rounds() {
    let server = Server::start();
    let (entry, _) = open(&server, SHORT_LIMIT).await;
    let fail = || async {
        sleep(SHORT_LIMIT / 3).await;
        Err("the query failed".into())
    };
    let outcomes = join_all((0..20).map(|_| entry.clone().get_or_compute(fail))).await;
    let errors = outcomes.into_iter().map(Result::unwrap_err);
    assert!(errors.filter(|error| error.is::<Elapsed>()).count() >= 15);
}

#[tokio::test]
async fn hung_computation_makes_way_for_another() {
    let server = Server::start();
    let (hasty, _) = open(&server, SHORT_LIMIT).await;
    assert!(hasty.get_or_compute(pending).await.unwrap_err().is::<Elapsed>());
    let (patient, _) = open(&server, TIMEOUT).await;
    assert_eq!(patient.get_or_compute(compute_second).await.unwrap(), "second");
}

#[tokio::test]
async fn cache_fails_in_an_outage_and_recovers() {
    let server = Server::start();
    let (hasty, _) = open(&server, SHORT_LIMIT).await;
    let (patient, _) = open(&server, TIMEOUT).await;
    server.freeze();
    assert!(hasty.get_or_compute(compute_second).await.unwrap_err().is::<Elapsed>());
    server.restart();
    let works = async || patient.clone().get_or_compute(compute_second).await.is_ok();
    eventually(TIMEOUT, "the cache has reconnected", works).await;
}
