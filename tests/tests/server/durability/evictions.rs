//! A server that evicts counts as full.

use futures_util::future::join_all;
use leasehold::{AcquireError, FairLock, MultiLock, Semaphore};
use leasehold_tests::observe::Monitor;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::hash_of;
use leasehold_tower::PermitLayer;
use tower::{Layer, ServiceExt, service_fn};

use super::*;

fn evicting() -> Server {
    let builder = Server::builder().arg("--maxmemory", "16mb");
    builder.arg("--maxmemory-policy", "volatile-lru").start()
}

/// Adds data without an expiry until the server has evicted everything else, and refuses more.
async fn fill(server: &Server) {
    let mut connection = server.connection().await;
    let mut add = redis::cmd("RPUSH");
    add.arg("cache").arg(vec![0u8; 50_000]);
    while add.exec_async(&mut connection).await.is_ok() {}
}

async fn empty(server: &Server) {
    run_command(server, &["DEL", "cache"]).await;
}

/// Adds data and sets a limit, so that the server is 97 % full and evicts nothing.
async fn nearly_fill(server: &Server) {
    // Not 0: a session that reads that stops looking every second, and needs 15 s to see the next limit.
    set(server, "maxmemory", "1gb").await;
    run_command(server, &["SETRANGE", "cache", "100000000", "x"]).await;
    let info: redis::InfoDict = redis::cmd("INFO")
        .query_async(&mut server.connection().await)
        .await
        .expect("a working server");
    let [used, exempt] = ["used_memory", "mem_not_counted_for_evict"].map(|it| info.get::<u64>(it));
    set(
        server,
        "maxmemory",
        &((used.expect("a working server") - exempt.expect("a working server")) / 97 * 100)
            .to_string(),
    )
    .await;
}

#[track_caller]
fn assert_refused<T>(acquired: Result<T, AcquireError>) {
    let Err(AcquireError::Backend { source, .. }) = acquired else {
        panic!("{:?}", acquired.err())
    };
    assert_refusal(&source, BackendErrorKind::OutOfMemory, "maxmemory-policy to noeviction");
}

/// The server has room again before any session has polled.
#[tokio::test]
async fn burst_gives_no_second_holder() {
    let server = evicting();
    let ((holder, _), (rival, _)) = (open(&server.url()).await, open(&server.url()).await);
    let locks = |session| {
        Vec::from_iter(
            Kind::ALL.iter().map(|it| it.lock(session, format!("{it:?}"), LockOptions::default())),
        )
    };
    let pair =
        |session| MultiLock::all(["a", "b"].map(|it| mutex(session, it, LockOptions::default())));
    let (held, wanted) = (locks(&holder), locks(&rival));
    let guards =
        join_all(held.iter().map(async |lock| lock.try_acquire().await.unwrap().unwrap())).await;
    let both = pair(&holder).acquire().await.unwrap();
    fill(&server).await;
    empty(&server).await;
    let (tried, tried_both) =
        tokio::join!(join_all(wanted.iter().map(|lock| lock.try_acquire())), async {
            pair(&rival).try_acquire().await
        });
    tried.into_iter().for_each(assert_refused);
    assert_refused(tried_both);
    let are_told = async || !both.is_held() && guards.iter().all(|guard| !guard.is_held());
    eventually(3 * SECOND, "the holders know", are_told).await;
}

#[tokio::test]
async fn refused_pushes_cause_no_storm_of_renewals() {
    let server = Server::builder().arg("--maxmemory-policy", "allkeys-lru").start();
    set(&server, "maxmemory", "16mb").await;
    let (session, _) = open(&server.url()).await;
    let _guard = mutex(&session, "a", LockOptions::default()).acquire().await.unwrap();
    let began = std::time::Instant::now();
    let monitor = Monitor::of(&server);
    for number in 0..400 {
        run_command(&server, &["SETRANGE", &format!("cache {number}"), "100000", "x"]).await;
        assert!(queue(&session).push("a", "").await.is_err());
    }
    let renewals = monitor.count(&server, &hash_of("renew")).await as u64;
    assert!((1..=began.elapsed().as_secs() + 2).contains(&renewals), "{renewals}");
}

#[tokio::test]
async fn locks_return_a_lease_after_the_last_eviction() {
    let server = evicting();
    let (session, _) = open(&server.url()).await;
    let lock = mutex(&session, "m", LockOptions::default().lease(3 * SECOND));
    fill(&server).await;
    empty(&server).await;
    assert_refused(lock.acquire().await);
    sleep(2 * SECOND).await;
    assert_refused(lock.acquire().await);
    sleep(1500 * MS).await;
    lock.acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn server_with_room_works_and_is_reported_at_once() {
    let server = evicting();
    let (session, events) = open(&server.url()).await;
    eventually(SECOND / 2, "the report", async || !events.all().is_empty()).await;
    for _ in 0..100 {
        let guard = mutex(&session, "m", LockOptions::default()).acquire().await.unwrap();
        guard.release().await.unwrap();
    }
    job_queue::fill_and_empty(&session).await;
    let reported = events.all();
    assert!(matches!(&reported[..], [Event::CanEvict { policy, .. }] if policy == "volatile-lru"));
}

#[tokio::test]
async fn nearly_full_server_serves_only_waiters_workers_and_limits_that_fail_open() {
    let server = evicting();
    let (session, _) = open(&server.url()).await;
    let (lock, jobs) = (FairLock::new(&session, "m").unwrap(), job_queue::fill(&session).await);
    let (guard, place) = (lock.acquire().await.unwrap(), lock.enqueue().await.unwrap());
    nearly_fill(&server).await;
    let other = mutex(&session, "other", LockOptions::default());
    eventually(TIMEOUT, "a refusal", async || other.try_acquire().await.is_err()).await;
    assert_refused(other.acquire().await);
    assert_push_refused(jobs.push("a", "").await, BackendErrorKind::OutOfMemory, "raise maxmemory");
    assert_eq!(session.preflight().await.unwrap().worst(), Severity::Problem);

    guard.release().await.unwrap();
    place.acquire().await.unwrap().release().await.unwrap();
    job_queue::empty(&jobs).await;
    let limit = Semaphore::new(&session, "limit", 1).unwrap();
    let counted = limit.clone();
    let count_permits = service_fn(move |()| {
        let limit = counted.clone();
        async move { limit.usage().await.map(|usage| usage.used) }
    });
    let layer = PermitLayer::new(move |(): &()| limit.many(1));
    let refused = layer.clone().layer(count_permits.clone()).oneshot(()).await.unwrap_err();
    assert!(refused.to_string().contains("accept_data_loss"), "{refused}");
    assert_eq!(layer.fail_open().layer(count_permits).oneshot(()).await.unwrap(), 1);
    let careless = mutex(&accepting_loss(&server).await, "m", LockOptions::default());
    careless.acquire().await.unwrap().release().await.unwrap();

    empty(&server).await;
    jobs.push("a", "").await.unwrap();
    other.acquire().await.unwrap().release().await.unwrap();
}
