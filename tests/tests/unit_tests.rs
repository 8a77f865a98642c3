//! Typical unit tests of a program that uses a `TestServer`. None of them takes longer than some milliseconds.

use std::future::pending;
use std::time::Duration;

use leasehold_leader::{Job, Schedule};
use leasehold_mutex::{
    AcquireError, BackendErrorKind, Lost, LostReason, Mutex, ReleaseError, Session, Severity,
};
use leasehold_testing::TestServer;

const LEASE: Duration = Duration::from_secs(30);
const MOMENT: Duration = Duration::from_millis(20);

async fn mutex_at(server: &TestServer) -> Mutex {
    let session = Session::connect(server.url()).await.expect("a server");
    Mutex::new(&session, "lock").expect("a valid name")
}

/// Resolves when somebody waits for the lock.
async fn queued(mutex: &Mutex) {
    while mutex.queue().await.expect("a reply").length == 0 {}
}

#[tokio::test]
async fn second_session_waits_for_the_first() {
    let server = TestServer::start();
    let (one, other) = (mutex_at(&server).await, mutex_at(&server).await);
    let guard = one.acquire().await.unwrap();
    assert!(other.try_acquire().await.unwrap().is_none());

    let (next, ()) = tokio::join!(other.acquire(), async {
        queued(&one).await;
        assert!(guard.is_held());
        guard.release().await.unwrap();
    });
    next.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn lease_ends_when_the_clock_moves_past_it() {
    let server = TestServer::start();
    let (one, other) = (mutex_at(&server).await, mutex_at(&server).await);
    let guard = one.acquire().await.unwrap();
    let token = guard.fencing_token();
    drop(guard.detach()); // as if its process had died: a guard would renew the lease in between
    server.advance(LEASE - Duration::from_secs(5));
    assert!(other.try_acquire().await.unwrap().is_none());

    server.advance(Duration::from_secs(5));
    let next = other.try_acquire().await.unwrap().expect("a free lock");
    assert!(next.fencing_token() > token);
}

#[tokio::test]
async fn waiter_gets_an_expired_lock() {
    let server = TestServer::start();
    let (one, other) = (mutex_at(&server).await, mutex_at(&server).await);
    drop(one.acquire().await.unwrap().detach()); // as if its process had died
    let (next, ()) = tokio::join!(other.acquire(), async {
        queued(&one).await;
        server.advance(LEASE);
    });
    assert!(next.unwrap().is_held());
}

#[tokio::test]
async fn work_stops_when_its_lock_is_released_by_force() {
    let server = TestServer::start();
    let (one, other) = (mutex_at(&server).await, mutex_at(&server).await);
    let guard = one.acquire().await.unwrap();
    let work = guard.while_held(pending::<()>());
    let (stopped, ended) = tokio::join!(work, other.force_release(|_| true));
    assert_eq!(ended.unwrap().len(), 1);
    assert_eq!(stopped.unwrap_err().reason, LostReason::ForceReleased);
}

#[tokio::test]
async fn work_stops_when_its_lease_ends() {
    let server = TestServer::start();
    let guard = mutex_at(&server).await.acquire().await.unwrap();
    server.advance(LEASE);
    let stopped = tokio::time::timeout(LEASE / 10, guard.while_held(pending::<()>())).await;
    assert_eq!(stopped.unwrap().unwrap_err().reason, LostReason::Expired);
}

#[tokio::test]
async fn lost_data_ends_holds() {
    let server = TestServer::start();
    let mutex = mutex_at(&server).await;
    let guard = mutex.acquire().await.unwrap();
    server.lose_data();
    assert!(matches!(
        guard.release().await,
        Err(ReleaseError::Lost(Lost { reason: LostReason::Expired, .. }))
    ));
    mutex.acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn holds_survive_broken_connections() {
    let server = TestServer::start();
    let mutex = mutex_at(&server).await;
    let guard = mutex.acquire().await.unwrap();
    server.disconnect_all();
    guard.extend(LEASE).await.unwrap();
    server.disconnect_all();
    guard.release().await.unwrap();
}

#[tokio::test]
async fn paused_server_answers_later() {
    let server = TestServer::start();
    let mutex = mutex_at(&server).await;
    let guard = mutex.acquire().await.unwrap();
    server.pause();
    assert!(tokio::time::timeout(MOMENT, guard.extend(LEASE)).await.is_err());
    server.resume();
    guard.release().await.unwrap();
}

#[tokio::test]
async fn refused_scripts_are_errors() {
    let server = TestServer::start();
    let mutex = mutex_at(&server).await;
    server.redis(|redis| redis.answer_scripts(Some("-NOPERM this user has no permissions")));
    let error = mutex.acquire().await.unwrap_err();
    let AcquireError::Backend { source, .. } = error else { panic!("{error}") };
    assert_eq!(source.kind(), BackendErrorKind::NoPermission);
    server.redis(|redis| redis.answer_scripts(None));
    mutex.acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn stopped_server_is_unreachable() {
    let server = TestServer::start();
    let mutex = mutex_at(&server).await;
    drop(server);
    let error = mutex.acquire_within(MOMENT).await.unwrap_err();
    let AcquireError::Backend { source, .. } = error else { panic!("{error}") };
    assert_eq!(source.kind(), BackendErrorKind::Unreachable);
}

/// All kinds of locks, and the commands that a session sends besides.
#[tokio::test]
async fn every_script_runs() {
    let server = TestServer::start();
    let session = Session::connect(server.url()).await.unwrap();
    let report = session.preflight().await.unwrap();
    assert!(report.worst() < Severity::Warning, "{report}");
}

#[tokio::test]
async fn daily_job_runs_when_the_clock_moves_on() {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let server = TestServer::start();
    let session = Session::connect(server.url()).await.unwrap();
    let job = Job::new(&session, "report", Schedule::every(DAY)).unwrap();
    let (sender, mut ticks) = tokio::sync::mpsc::unbounded_channel();
    let running = job.run(async |tick| sender.send(tick.time()).unwrap());
    let test = async {
        for _ in 0..3 {
            // The job is asleep, or at least has begun to take part, when this has its reply.
            let next = job.next_run().await.unwrap();
            server.advance(DAY);
            assert_eq!(ticks.recv().await, next);
        }
    };
    tokio::select! {
        biased;
        ended = running => panic!("{ended:?}"),
        ended = tokio::time::timeout(LEASE, test) => ended.expect("no real time has to pass"),
    }
}

/// The paused runtime has to be the first to read the clock, so the test runs in a process of its own.
#[test]
fn paused_clock_does_not_affect_later_tests() {
    const IS_CHILD: &str = "LEASEHOLD_TEST_CHILD";
    if std::env::var_os(IS_CHILD).is_none() {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        let output = child.arg("paused_clock").env(IS_CHILD, "1").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains("ok. 1 passed"), "{text}");
    }
    let runtime = |is_paused| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().start_paused(is_paused).build().unwrap()
    };
    runtime(true).block_on(async {
        tokio::time::sleep(100 * LEASE).await;
        drop(Session::connect(TestServer::start().url()).await);
    });
    runtime(false).block_on(async {
        let server = TestServer::start();
        let guard = mutex_at(&server).await.acquire().await.unwrap();
        let before = guard.remaining();
        tokio::time::sleep(MOMENT).await;
        assert!(guard.remaining() + MOMENT <= before, "the lease stands still");
    });
}

/// The drain ends a wait, which makes the work return early.
#[tokio::test]
async fn run_lets_a_drain_finish_blocking_work() {
    let server = TestServer::start();
    let (report, was_held) = std::sync::mpsc::channel();
    let ended = Session::run(server.url(), async |session| {
        let mutex = Mutex::new(&session, "lock")?;
        let guard = mutex.acquire().await?;
        tokio::spawn(async move { session.drain(LEASE).await });
        let next = mutex.acquire_within(LEASE).await;
        tokio::task::spawn_blocking(move || {
            std::thread::sleep(5 * MOMENT);
            report.send(guard.is_held())
        });
        Ok::<_, Box<dyn std::error::Error>>(next?)
    });
    assert!(matches!(ended.await.unwrap_err().downcast_ref(), Some(AcquireError::Closed { .. })));
    assert_eq!(was_held.try_recv(), Ok(true));
}

#[tokio::test]
async fn job_queue_needs_no_redis() {
    let server = TestServer::start();
    leasehold_tests::job_queue::fill_and_empty(&Session::connect(server.url()).await.unwrap())
        .await;
}

#[tokio::test]
async fn job_queue_finds_no_replicas() {
    let server = TestServer::start();
    let session = Session::connect(server.url()).await.unwrap();
    let options = leasehold::QueueOptions::default().wait_replicas(1, None);
    let queue = leasehold::JobQueue::with_options(&session, "q", options).unwrap();
    let error = queue.push("a", "").await.unwrap_err();
    assert!(error.to_string().contains("too few replicas"), "{error}");
}

#[tokio::test]
async fn holder_keeps_its_lock_when_the_server_restarts() {
    let server = TestServer::start();
    let (one, other) = (mutex_at(&server).await, mutex_at(&server).await);
    let guard = one.acquire().await.unwrap();
    server.restart();
    while other.holders().await.unwrap().is_empty() {
        tokio::time::sleep(MOMENT).await;
    }
    let waited = other.acquire_within(MOMENT).await;
    assert!(matches!(waited, Err(AcquireError::TimedOut { .. })), "{waited:?}");
    server.advance(Duration::from_secs(3));
    assert!(other.try_acquire().await.unwrap().is_none());
    guard.release().await.unwrap();
}
