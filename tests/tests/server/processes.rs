//! Processes that are killed and frozen.

use std::sync::Arc;
use std::time::Duration;

use leasehold::LockOptions;
use leasehold_tests::observe::Watch;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::session_lock::for_each;
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{Server, Worker};

const WORKER: &str = env!("CARGO_BIN_EXE_mutex_worker");

/// Long enough for a busy machine that stops for a while.
const LEASE: Duration = SECOND.saturating_mul(4);

/// I1: several processes increment a number in a file. Without a lock, the result is too low, which shows that the test
/// works.
#[tokio::test]
async fn processes_count_exactly_under_a_lock() {
    const WORKERS: u32 = 3;
    const ROUNDS: u32 = 40;
    async fn scenario(server: Arc<Server>, kind: Kind, how: &str) -> u32 {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("counter");
        std::fs::write(&file, "0").expect("a folder of the test");
        let mut workers = Vec::new();
        for _ in 0..WORKERS {
            let name = format!("{kind:?}:{kind:?}");
            workers.push(Worker::start(WORKER, &server.url(), &name, 10 * SECOND).await);
        }
        for worker in &mut workers {
            worker.send(&format!("count {} {ROUNDS} {how}", file.display()));
        }
        for worker in &mut workers {
            assert_eq!(worker.receive().await, "counted");
        }
        std::fs::read_to_string(&file).expect("the counter").parse().expect("a number")
    }
    let server = Arc::new(Server::start());
    for_each(Kind::EXCLUSIVE, |kind| {
        let server = server.clone();
        async move { assert_eq!(scenario(server, kind, "").await, WORKERS * ROUNDS) }
    })
    .await;
    assert!(scenario(server, Kind::Mutex, "unlocked").await < WORKERS * ROUNDS);
}

/// I2, I8: the guard knows it from its own clock, before it hears from the server.
#[tokio::test]
async fn process_frozen_beyond_its_lease_knows_its_loss() {
    async fn scenario(server: Arc<Server>, kind: Kind) {
        let lock =
            kind.lock(&session(&server.url()).await, format!("{kind:?}"), LockOptions::default());
        let name = format!("{kind:?}:{kind:?}");
        let mut worker = Worker::start(WORKER, &server.url(), &name, LEASE).await;
        assert!(worker.ask("acquire").await.starts_with("held "));
        assert_eq!(worker.ask("is_held").await, "true");
        worker.freeze();
        let next = lock.acquire_within(TIMEOUT).await.expect("granted after the lease");
        // Send the question before the process resumes, so that it answers immediately.
        worker.send("is_held");
        worker.thaw();
        assert_eq!(worker.receive().await, "false");
        assert!(worker.ask("release").await.starts_with("lost "));
        assert!(lock.try_acquire().await.expect("an answer").is_none(), "the next hold continues");
        next.release().await.expect("still held");
    }
    let server = Arc::new(Server::start());
    for_each(Kind::EXCLUSIVE, |kind| scenario(server.clone(), kind)).await;
}

/// I9, I17
#[tokio::test]
async fn killed_process_holds_until_its_lease_ends() {
    async fn scenario(server: Arc<Server>, kind: Kind) {
        let lock =
            kind.lock(&session(&server.url()).await, format!("{kind:?}"), LockOptions::default());
        let name = format!("{kind:?}:{kind:?}");
        let mut holder = Worker::start(WORKER, &server.url(), &name, LEASE).await;
        let began = Watch::start();
        assert!(holder.ask("acquire").await.starts_with("held "));
        let mut waiter = Worker::start(WORKER, &server.url(), &name, LEASE).await;
        waiter.send("acquire");
        let next = lock.waiter(2).await;
        holder.kill();
        waiter.kill();
        next.await.expect("granted").release().await.expect("still held");
        assert!(began.elapsed() > LEASE - 20 * MS, "{:?}", began.elapsed());
    }
    let server = Arc::new(Server::start());
    for_each(Kind::EXCLUSIVE, |kind| scenario(server.clone(), kind)).await;
}
