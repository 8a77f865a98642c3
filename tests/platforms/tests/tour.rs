//! Every primitive, a queue and a reconnect, without the helpers of the other suites, which need Unix.
//!
//! The tour runs on `leasehold-testing`. With `TOUR_REDIS_URL`, it runs on that server instead, which must be empty. It
//! disconnects all of its clients.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold::{
    FairLock, Job, JobQueue, Latch, LockOptions, MultiLock, Mutex, QuorumLock, QuorumOptions, Role,
    RwLock, Schedule, Semaphore, Session, Severity, redis,
};
use leasehold_testing::TestServer;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const MS: Duration = Duration::from_millis(1);

/// An emulator is slow, above all the first time that it runs some code.
const PATIENCE: Duration = Duration::from_secs(60);

async fn open(url: &str) -> Session {
    Session::builder(url).unwrap().connect_timeout(PATIENCE).connect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_sessions_share_every_primitive() {
    let in_memory = TestServer::start();
    let real = std::env::var("TOUR_REDIS_URL").ok();
    let url = real.as_deref().unwrap_or(in_memory.url());
    let (a, b) = (&open(url).await, &open(url).await);
    let disconnect = || if real.is_some() { kill_clients(url) } else { in_memory.disconnect_all() };
    for (name, step) in [
        ("mutex", mutex(a, b).boxed_local()),
        ("renewal", renewal(a).boxed_local()),
        ("fair lock", fair_lock(a, b).boxed_local()),
        ("read-write lock", rwlock(a, b).boxed_local()),
        ("semaphore", semaphore(a, b).boxed_local()),
        ("latch", latch(a, b).boxed_local()),
        ("multi-lock", multi_lock(a, b).boxed_local()),
        ("quorum lock", quorum_lock(a).boxed_local()),
        ("role and job", role_and_job(a).boxed_local()),
        ("queue", queue(a, b).boxed_local()),
        ("reconnect", reconnect(a, b, disconnect).boxed_local()),
    ] {
        timeout(PATIENCE, step).await.expect(name);
    }
    let report = a.preflight().await.unwrap();
    assert_ne!(report.worst(), Severity::Problem, "{report}");
    tokio::try_join!(a.shutdown(PATIENCE), b.shutdown(PATIENCE)).unwrap();
}

#[tokio::test]
async fn test_server_expires_a_lock_and_reports_errors() {
    let server = TestServer::start();
    let mutex = Mutex::new(&open(server.url()).await, "export").unwrap();
    let guard = mutex.acquire().await.unwrap();
    server.advance(30_000 * MS);
    guard.while_held(sleep(PATIENCE)).await.unwrap_err();

    // An error of Lua unwinds through C, which differs between systems.
    let script = "redis.call('SET', KEYS[1], 1) return redis.call('HGET', KEYS[1], 'field')";
    let mut client = redis::Client::open(server.url()).unwrap();
    let error = redis::cmd("EVAL").arg((script, 1, "key")).exec(&mut client).unwrap_err();
    assert!(error.to_string().contains("WRONGTYPE"), "{error}");

    drop(server);
    mutex.try_acquire().await.unwrap_err();
}

async fn mutex(a: &Session, b: &Session) {
    let is_held = AtomicBool::new(false);
    let take_turns = async |session| {
        let mutex = Mutex::new(session, "mutex").unwrap();
        for _ in 0..10 {
            let guard = mutex.acquire_within(PATIENCE).await.unwrap();
            assert!(!is_held.swap(true, Ordering::Relaxed));
            sleep(MS).await;
            is_held.store(false, Ordering::Relaxed);
            guard.release().await.unwrap();
        }
    };
    join_all([a, b].repeat(4).into_iter().map(take_turns)).await;
    assert!(a.statistics().pushed_grants > 0);
}

async fn renewal(session: &Session) {
    let options = LockOptions::default().lease(3000 * MS);
    let guard = Mutex::with_options(session, "renewed", options).unwrap().acquire().await.unwrap();
    guard.while_held(sleep(4000 * MS)).await.unwrap();
    guard.release().await.unwrap();
}

async fn fair_lock(a: &Session, b: &Session) {
    let [one, other] = [a, b].map(|it| FairLock::new(it, "fair").unwrap());
    let first = one.acquire().await.unwrap();
    let place = other.enqueue().await.unwrap();
    let token = first.fencing_token();
    drop(first);
    assert!(place.acquire().await.unwrap().fencing_token() > token);
}

async fn rwlock(a: &Session, b: &Session) {
    let [one, other] = [a, b].map(|it| RwLock::new(it, "rwlock").unwrap());
    let readers = [one.read().acquire().await.unwrap(), other.read().acquire().await.unwrap()];
    assert!(one.write().try_acquire().await.unwrap().is_none());
    drop(readers);
    other.write().acquire().await.unwrap().release().await.unwrap();
}

async fn semaphore(a: &Session, b: &Session) {
    let [one, other] = [a, b].map(|it| Semaphore::new(it, "semaphore", 3).unwrap());
    let all = one.many(3).unwrap().acquire().await.unwrap();
    assert!(other.try_acquire().await.unwrap().is_none());
    all.release().await.unwrap();
}

async fn latch(a: &Session, b: &Session) {
    let [one, other] = [a, b].map(|it| Latch::new(it, "latch").unwrap());
    one.arm(1).await.unwrap();
    let mut waiting = std::pin::pin!(one.wait_within(PATIENCE));
    timeout(300 * MS, &mut waiting).await.expect_err("the latch is closed");
    tokio::try_join!(waiting, other.count_down_as("job")).unwrap();
}

async fn multi_lock(a: &Session, b: &Session) {
    let [x, y] = ["x", "y"].map(|name| Mutex::new(a, name).unwrap());
    let both = MultiLock::of(&x).and(&y).acquire().await.unwrap();
    assert!(Mutex::new(b, "y").unwrap().try_acquire().await.unwrap().is_none());
    both.release().await.unwrap();
}

async fn quorum_lock(session: &Session) {
    let others = [TestServer::start(), TestServer::start()];
    let sessions = [session.clone(), open(others[0].url()).await, open(others[1].url()).await];
    let options = QuorumOptions::default().node_timeout(3000 * MS);
    let lock = QuorumLock::with_options(&sessions, "quorum", options).unwrap();
    let guard = lock.acquire().await.unwrap();
    assert!(lock.try_acquire().await.unwrap().is_none());
    guard.release().await.unwrap();
}

async fn role_and_job(session: &Session) {
    assert_eq!(Role::new(session, "role").unwrap().run(async |_| "led").await.unwrap(), "led");
    let schedule = Schedule::cron("* * * * * *").unwrap().in_zone("Europe/Berlin").unwrap();
    let job = Job::new(session, "job", schedule).unwrap();
    let (sender, mut ticks) = mpsc::unbounded_channel();
    tokio::select! {
        ended = job.run(async |tick| sender.send(tick).unwrap()) => panic!("{ended:?}"),
        tick = ticks.recv() => assert!(!tick.unwrap().is_repeat()),
    }
}

async fn queue(a: &Session, b: &Session) {
    let [producer, worker] = [a, b].map(|it| JobQueue::new(it, "queue").unwrap());
    let payload = |number: u8| vec![number; if number == 7 { 200_000 } else { 1 }];
    for number in 0..40 {
        producer.push("key", payload(number)).await.unwrap();
    }
    let (sender, mut done) = mpsc::unbounded_channel();
    let working = worker.work(4, async move |job| Ok(sender.send(job.payload().to_vec())?));
    let in_order = async {
        for number in 0..40 {
            assert_eq!(done.recv().await, Some(payload(number)));
        }
    };
    tokio::select! {
        ended = working => panic!("{ended:?}"),
        () = in_order => {}
    }
}

async fn reconnect(a: &Session, b: &Session, disconnect: impl FnOnce()) {
    let [one, other] = [a, b].map(|it| Mutex::new(it, "reconnect").unwrap());
    let guard = one.acquire().await.unwrap();
    let waiter = tokio::spawn(other.acquire_within(PATIENCE));
    while one.queue().await.unwrap().length == 0 {}
    disconnect();
    guard.release().await.unwrap();
    waiter.await.unwrap().unwrap().release().await.unwrap();
}

fn kill_clients(url: &str) {
    let mut client = redis::Client::open(url).unwrap();
    for kind in ["normal", "pubsub"] {
        redis::cmd("CLIENT").arg(("KILL", "TYPE", kind)).exec(&mut client).unwrap();
    }
}
