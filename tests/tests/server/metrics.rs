//! The metrics that leasehold records, in the format of Prometheus. All tests share one recorder, so each uses its own
//! class of locks.

use std::sync::OnceLock;

use futures_util::future::join_all;
use leasehold::{
    AcquireError, FairLock, LockOptions, LostReason, MultiLock, Mutex, RwLock, Semaphore, Session,
};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{Server, eventually};
use leasehold_tower::PermitLayer;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tower::{BoxError, Layer, ServiceExt, service_fn};

/// The name and label of every lock here. No metric may contain it.
const PRIVATE: &str = "alice";

/// All metrics in the text format of Prometheus. The first call installs the recorder.
fn rendered() -> String {
    static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();
    let install = || {
        let builder = PrometheusBuilder::new().set_buckets(&[1.0]).expect("a bucket");
        builder.install_recorder().expect("the only recorder")
    };
    RECORDER.get_or_init(install).render()
}

/// The sum of all series of a metric that have these labels.
fn sum(metric: &str, labels: &[(&str, &str)]) -> f64 {
    let labels: Vec<_> = labels.iter().map(|(key, value)| format!("{key}=\"{value}\"")).collect();
    let rendered = rendered();
    let series = rendered.lines().filter(|line| line.starts_with(&format!("{metric}{{")));
    let matching = series.filter(|line| labels.iter().all(|label| line.contains(label)));
    matching.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

fn acquires(class: &str, outcome: &str) -> f64 {
    sum("leasehold_acquires_total", &[("class", class), ("outcome", outcome)])
}

fn held(class: &str) -> f64 {
    sum("leasehold_held", &[("class", class)])
}

fn waiting(class: &str) -> f64 {
    sum("leasehold_waiting", &[("class", class)])
}

async fn recorded_session(server: &Server) -> Session {
    // Install the recorder before the session begins. Earlier values would be missing.
    rendered();
    session(&server.url()).await
}

fn options(class: &'static str) -> LockOptions {
    LockOptions::default().class(class).label(PRIVATE)
}

fn mutex(session: &Session, options: LockOptions) -> Mutex {
    Mutex::with_options(session, PRIVATE, options).expect("legal options")
}

/// Spawns a task that acquires the lock, and waits until it is in the queue.
async fn waiter(lock: &FairLock) -> JoinHandle<Result<(), AcquireError>> {
    let waiter = lock.clone();
    let waiter = tokio::spawn(async move { waiter.acquire().await.map(drop) });
    let waits = async || lock.queue().await.expect("an answer").length == 1;
    eventually(TIMEOUT, "it waits", waits).await;
    waiter
}

/// Sends a request through a layer that fails open.
async fn request(session: &Session, options: LockOptions) {
    let semaphore = Semaphore::with_options(session, PRIVATE, 1, options).expect("legal options");
    let layer = PermitLayer::new(move |(): &()| semaphore.many(1)).fail_open();
    let service = layer.layer(service_fn(async |()| Ok::<_, BoxError>(())));
    service.oneshot(()).await.expect("it is served");
}

#[tokio::test]
async fn acquires_are_counted_by_outcome() {
    let (server, class) = (Server::start(), "outcomes");
    let session = recorded_session(&server).await;
    let lock = FairLock::with_options(&session, PRIVATE, options(class)).unwrap();
    let guard = lock.acquire().await.unwrap();
    assert!(lock.try_acquire().await.unwrap().is_none());
    assert!(matches!(lock.acquire_within(3 * SECOND).await, Err(AcquireError::TimedOut { .. })));
    let crowded = Kind::FairLock.lock(&session, PRIVATE, options(class).max_waiters(0));
    assert!(matches!(crowded.acquire().await, Err(AcquireError::Saturated { .. })));
    let dropped = waiter(&lock).await;
    assert_eq!(waiting(class), 1.0);
    dropped.abort();
    assert!(dropped.await.unwrap_err().is_cancelled());
    eventually(TIMEOUT, "it has left", async || crowded.has_waiters(0).await).await;
    let cancelled = waiter(&lock).await;
    assert_eq!(lock.cancel(|_| true).await.unwrap().len(), 1);
    assert!(matches!(cancelled.await.unwrap(), Err(AcquireError::Cancelled { .. })));
    guard.release().await.unwrap();
    let short = mutex(&session, options(class).lease(MS));
    assert!(matches!(short.acquire().await, Err(AcquireError::ValidityTooShort { .. })));
    let permits = Semaphore::with_options(&session, PRIVATE, 2, options(class)).unwrap();
    assert!(matches!(
        permits.many(3).expect("legal").acquire().await,
        Err(AcquireError::NeverFits { .. })
    ));
    server.kill();
    assert!(matches!(lock.try_acquire().await, Err(AcquireError::Backend { .. })));
    session.shutdown(MS).await.ok();
    assert!(matches!(lock.acquire().await, Err(AcquireError::Closed { .. })));
    let outcomes = [
        "acquired",
        "busy",
        "timed_out",
        "saturated",
        "dropped",
        "cancelled",
        "discarded",
        "refused",
        "redis_error",
        "closed",
    ];
    for outcome in outcomes {
        assert_eq!(acquires(class, outcome), 1.0, "{outcome}");
    }
    assert_eq!(waiting(class), 0.0);
    let waits = sum("leasehold_wait_seconds_count", &[("class", class)]);
    assert_eq!(waits, 9.0, "all except the call that found the lock busy");
}

#[tokio::test]
async fn held_gauge_returns_to_zero_however_a_hold_ends() {
    let (server, class) = (Server::start(), "ways_out");
    let session = recorded_session(&server).await;
    let lock = mutex(&session, options(class));
    let acquired = async || {
        let guard = lock.acquire().await.unwrap();
        assert_eq!(held(class), 1.0);
        guard
    };
    acquired().await.release().await.unwrap();
    assert_eq!(held(class), 0.0, "released");
    drop(acquired().await);
    assert_eq!(held(class), 0.0, "dropped");
    let owner = acquired().await.detach();
    assert_eq!(held(class), 0.0, "detached");
    let adopted = lock.adopt(&owner).await.unwrap();
    assert_eq!(held(class), 1.0, "adopted");
    drop(adopted.into_any());
    assert_eq!(held(class), 0.0, "dropped as a guard of any kind");
    let guard = acquired().await;
    session.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(held(class), 0.0, "lost by the shutdown, although the guard still exists");
    drop(guard);
    assert_eq!(held(class), 0.0);
    let holds = sum("leasehold_hold_seconds_count", &[("class", class)]);
    assert_eq!(holds, 5.0, "each hold is measured once");
}

#[tokio::test]
async fn changed_holds_are_counted_once() {
    let (server, class) = (Server::start(), "changes");
    let session = recorded_session(&server).await;
    let by_primitive = || {
        ["mutex", "read_lock", "write_lock", "semaphore"]
            .map(|primitive| sum("leasehold_held", &[("class", class), ("primitive", primitive)]))
    };
    let lock = RwLock::with_options(&session, PRIVATE, options(class)).unwrap();
    let writer = lock.write().acquire().await.unwrap();
    assert_eq!(by_primitive(), [0.0, 0.0, 1.0, 0.0]);
    let reader = lock.downgrade(writer).await.unwrap();
    assert_eq!(by_primitive(), [0.0, 1.0, 0.0, 0.0]);
    let other = lock.read().acquire().await.unwrap();
    let refused = lock.try_upgrade(reader).await.unwrap_err();
    assert_eq!(by_primitive(), [0.0, 2.0, 0.0, 0.0], "a refused upgrade changes nothing");
    drop((refused, other));

    let semaphore = Semaphore::with_options(&session, PRIVATE, 5, options(class)).unwrap();
    let permits = (
        semaphore.many(3).expect("legal").acquire().await.unwrap(),
        semaphore.acquire().await.unwrap(),
    );
    assert_eq!(by_primitive(), [0.0, 0.0, 0.0, 2.0]);
    drop(permits);

    let several = MultiLock::of(&mutex(&session, options(class))).and(&semaphore);
    let guard = several.acquire().await.unwrap();
    assert_eq!(by_primitive(), [1.0, 0.0, 0.0, 1.0], "each member of a multi-lock");
    drop(guard);
    assert_eq!(by_primitive(), [0.0; 4]);
}

#[tokio::test]
async fn every_bypassed_request_is_counted() {
    let (server, class) = (Server::start(), "bypass");
    let session = recorded_session(&server).await;
    request(&session, options(class)).await;
    let zero = format!("leasehold_bypassed_total{{class=\"{class}\",primitive=\"semaphore\"}} 0");
    assert!(rendered().contains(&zero), "an alert needs a zero before the first bypass");
    server.kill();
    for _ in 0..3 {
        request(&session, options(class).wait_forever()).await;
    }
    assert_eq!(sum("leasehold_bypassed_total", &[("class", class)]), 3.0);
    assert_eq!(acquires(class, "dropped"), 1.0, "only the first request of the outage has waited");
    assert_eq!(waiting(class), 0.0);
}

/// No label contains a lock's name or owner, because each new value of a label permanently uses memory.
#[tokio::test]
async fn losses_are_counted_by_reason_and_without_names() {
    let (server, class) = (Server::start(), "losses");
    let session = recorded_session(&server).await;
    let losses =
        |reason: &str| sum("leasehold_losses_total", &[("class", class), ("reason", reason)]);
    request(&session, options("every_metric")).await;
    let gated = crate::quick_session(&server.url()).quarantine(1, 3600 * SECOND).connect().await;
    mutex(&gated.unwrap(), options("every_metric")).try_acquire().await.unwrap_err();
    let lock = mutex(&session, options(class));
    let guard = lock.acquire().await.unwrap();
    let zero = format!("class=\"{class}\",primitive=\"mutex\",reason=\"unreachable\"}} 0");
    assert!(rendered().contains(&zero), "an alert needs a zero before the first loss");
    assert_eq!(lock.force_release(|_| true).await.unwrap().len(), 1);
    assert_eq!(guard.lost().await, LostReason::ForceReleased);
    let limited = mutex(&session, options(class).lease(4 * SECOND).hold_at_most(4 * SECOND));
    assert_eq!(limited.acquire().await.unwrap().lost().await, LostReason::HoldLimit);
    let guard = lock.acquire().await.unwrap();
    let elsewhere = mutex(&recorded_session(&server).await, options(class));
    let adopted = elsewhere.adopt(guard.owner()).await.unwrap();
    assert_eq!(guard.lost().await, LostReason::NotOwner);
    adopted.release().await.unwrap();
    let guard = lock.acquire().await.unwrap();
    server.flushall().await;
    guard.release().await.unwrap_err();
    let renewed = mutex(&session, options(class).lease(4 * SECOND)).acquire().await.unwrap();
    let lag = async || sum("leasehold_renewal_lag_seconds_count", &[("class", class)]) > 0.0;
    eventually(TIMEOUT, "it is renewed", lag).await;
    server.freeze();
    assert_eq!(renewed.lost().await, LostReason::Unreachable);
    assert!(sum("leasehold_renewal_failures_total", &[("class", class)]) > 0.0);
    server.thaw();
    let guard = lock.acquire().await.unwrap();
    drop(
        leasehold::FairLock::new(&session, PRIVATE).unwrap().try_acquire().await.unwrap().unwrap(),
    );
    join_all((0..200).map(|_| lock.try_acquire())).await; // A burst brings `leasehold_throttled` about.
    session.shutdown(TIMEOUT).await.unwrap();
    drop(guard);
    for reason in
        ["force_released", "hold_limit", "not_owner", "expired", "unreachable", "shutdown"]
    {
        assert_eq!(losses(reason), 1.0, "{reason}");
    }
    let rendered = rendered();
    assert!(!rendered.contains(PRIVATE), "{rendered}");
    let help = rendered
        .lines()
        .filter(|line| line.starts_with("# HELP leasehold_") && !line.contains("_queue_"));
    assert_eq!(help.count(), 13, "every metric has a help text: {rendered}");
}

#[tokio::test]
async fn quarantine_is_counted_and_every_caller_learns_when_it_ends() {
    rendered();
    let (server, hour) = (Server::start(), 3600 * SECOND);
    let session = crate::quick_session(&server.url()).quarantine(1, hour).connect().await.unwrap();
    let lock = mutex(&session, options("quarantine"));
    let refused = lock.try_acquire().await.unwrap_err();
    assert_eq!(acquires("quarantine", "quarantined"), 1.0);
    assert_eq!(sum("leasehold_quarantined_total", &[("class", "quarantine")]), 1.0);
    let layers = leasehold_tower::LimitError::from(refused);
    assert!(
        matches!(layers, leasehold_tower::LimitError::Overloaded { retry_after, .. } if retry_after > hour / 2)
    );

    let named = |name| Mutex::new(&session, name).unwrap();
    let (passing, both) = (named("a").passing(), MultiLock::of(&named("b")).and(&named("c")));
    let (one, other) =
        tokio::join!(passing.acquire_within(2 * SECOND), both.acquire_within(2 * SECOND));
    for refused in [one.unwrap_err(), other.unwrap_err()] {
        assert!(
            matches!(refused, AcquireError::Quarantined { retry_after, .. } if retry_after > hour / 2),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn gauge_counts_throttled_acquires_until_they_end() {
    let server = Server::start();
    let mutex = mutex(&recorded_session(&server).await, options("throttled"));
    let guard = mutex.acquire().await.expect("it is free");
    let throttled = || sum("leasehold_throttled", &[("class", "throttled")]);
    let mut waiters = JoinSet::new();
    let keeps_most = async {
        while throttled() < 20.0 {
            // In batches, because a busy machine may read the gauge only a few times in each wait.
            for _ in 0..30 {
                waiters.spawn(mutex.acquire_within(200 * MS));
            }
            sleep(20 * MS).await;
        }
    };
    timeout(TIMEOUT, keeps_most).await.expect("the session throttles");
    assert!(throttled() <= waiting("throttled"));
    assert!(waiters.join_all().await.iter().all(Result::is_err));
    assert_eq!(throttled(), 0.0);
    guard.release().await.expect("still held");
}

#[tokio::test]
async fn missed_turn_is_counted() {
    let server = Server::start();
    let session = recorded_session(&server).await;
    let lock = leasehold::FairLock::with_options(&session, PRIVATE, options("missed")).unwrap();
    let place = lock.clone().keep_turn(SECOND).unwrap().enqueue().await.unwrap();
    let zero = r#"leasehold_missed_turns_total{class="missed",primitive="fair_lock"} 0"#;
    assert!(rendered().contains(zero));
    let _next = lock.acquire_within(TIMEOUT).await.unwrap();
    place.acquire().await.unwrap_err();
    assert_eq!(sum("leasehold_missed_turns_total", &[("class", "missed")]), 1.0);
    assert_eq!(acquires("missed", "missed_turn"), 1.0);
}

#[tokio::test]
async fn job_queue_counts_pushes_runs_and_its_backlog() {
    let server = Server::start();
    let queue = leasehold::JobQueue::new(&recorded_session(&server).await, "counted")
        .unwrap()
        .on_error(|_| {});
    for id in ["1", "2", "2", "3", ""] {
        queue.push_once(PRIVATE, id, "").await.ok();
    }
    let handler = async |job: leasehold::queue::Delivery| match job.id() {
        "1" => Ok(()),
        _ => Err(leasehold::queue::Failure::permanent(PRIVATE)),
    };
    tokio::select! {
        _ = queue.work(1, handler) => {}
        _ = eventually(TIMEOUT, "it blocks", async || queue.status().await.unwrap().blocked_keys == 1) => {}
    }
    let count = |metric, outcome| {
        sum(
            &format!("leasehold_queue_{metric}_total"),
            &[("queue", "counted"), ("outcome", outcome)],
        )
    };
    assert_eq!(["added", "known", "refused"].map(|it| count("pushes", it)), [3.0, 1.0, 1.0]);
    assert_eq!(["succeeded", "failed"].map(|it| count("runs", it)), [1.0, 1.0]);
    let value = |metric| sum(&format!("leasehold_queue_{metric}"), &[("queue", "counted")]);
    assert_eq!(value("jobs"), 0.0, "a worker that has stopped");
    let worker = queue.clone();
    tokio::spawn(async move { worker.work(1, handler).await });
    eventually(TIMEOUT, "the gauges are set", async || value("jobs") > 0.0).await;
    assert_eq!(
        ["jobs", "bytes", "blocked_keys", "run_seconds_count"].map(value),
        [2.0, 268.0, 1.0, 2.0]
    );
    assert!(value("oldest_age_seconds") > 0.0 && !rendered().contains(PRIVATE));
    assert_eq!(rendered().matches("# HELP leasehold_queue_").count(), 11);
    assert!(rendered().contains("leasehold_queue_damaged{queue=\"counted\"} 0"));
    assert!(rendered().contains("leasehold_queue_slot_wait_seconds{queue=\"counted\"} 0"));
    run_command(&server, &["DEL", "lh1:queue:{counted}:oldest"]).await;
    tokio::spawn(async move { queue.work(1, handler).await });
    eventually(TIMEOUT, "the damage shows", async || value("damaged") == 1.0).await;
}

/// There are more names than calls that admission control lets through at once, so it throttles the asks.
#[tokio::test]
async fn passing_permits_count_requests_and_no_asks() {
    let (server, class) = (Server::start(), "passing permits");
    let session = recorded_session(&server).await;
    let semaphore = |name: u32| {
        let semaphore = Semaphore::with_options(&session, name.to_string(), 1, options(class));
        semaphore.unwrap().passing(100 * MS)
    };
    let throttled = || sum("leasehold_throttled", &[("class", class)]);
    let permits = join_all((0..500).map(|name| semaphore(name).acquire_within(TIMEOUT))).await;
    assert_eq!((acquires(class, "acquired"), held(class)), (500.0, 500.0));
    let is_throttled = |line: &str| line.starts_with("leasehold_throttled") && line.contains(class);
    assert!(!rendered().lines().any(is_throttled));

    let patient = tokio::spawn(semaphore(0).acquire_within(TIMEOUT));
    semaphore(0).acquire_within(100 * MS).await.unwrap_err();
    let held_back = tokio::spawn(semaphore(0).acquire_within(TIMEOUT));
    eventually(TIMEOUT, "both wait", async || waiting(class) == 2.0).await;
    assert_eq!(throttled(), 1.0);
    drop(permits);
    drop(patient.await.unwrap().unwrap());
    drop(held_back.await.unwrap().unwrap());
    for _ in 0..100 {
        drop(semaphore(1).acquire().await.unwrap());
    }
    assert_eq!((held(class), waiting(class), throttled()), (0.0, 0.0, 0.0));
    assert_eq!((acquires(class, "acquired"), acquires(class, "timed_out")), (602.0, 1.0));
    assert_eq!(sum("leasehold_acquires_total", &[("class", class)]), 603.0);
    assert_eq!(sum("leasehold_hold_seconds_count", &[("class", class)]), 602.0);
}
