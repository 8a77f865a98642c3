//! The connections that a session opens.

mod credentials;
mod deadpool;
mod lazy;

use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use leasehold::{BackendErrorKind, ConnectError, JobQueue, LockOptions, Mutex, Semaphore, Session};
use leasehold_tests::fake::Switch;
use leasehold_tests::observe::{dropped_after, kill_connections, moment};
use leasehold_tests::order::{acquire_in_a_burst, assert_keeps_order, patient_lock};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::session_lock::Lock;
use leasehold_tests::units::MS;
use leasehold_tests::{ClosedPort, FaultProxy, Pick, Server, eventually, rounds};
use redis::AsyncCommands;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

fn lock(session: &Session) -> Lock {
    Kind::Mutex.lock(session, "a", LockOptions::default())
}

async fn acquire_and_release(lock: &Lock) {
    lock.acquire().await.expect("granted").release().await.expect("still held");
}

/// The first burst finds a server without scripts.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn calls_keep_their_order() {
    let servers = [Server::start()];
    let [server] = &servers;
    let prepare = async || {
        let lock = patient_lock(Session::builder(server.url()).unwrap()).await;
        run_command(server, &["SCRIPT", "FLUSH"]).await;
        lock
    };
    let two_bursts =
        async |lock: &_| [acquire_in_a_burst(lock).await, acquire_in_a_burst(lock).await].concat();
    assert_keeps_order(&servers, prepare, two_bursts).await;
}

#[tokio::test]
async fn broken_connections_are_replaced() {
    let server = Server::start();
    let lock = lock(&session(&server.url()).await);
    acquire_and_release(&lock).await;
    for _ in 0..2 {
        kill_connections(&server, "normal").await;
        acquire_and_release(&lock).await;
    }
    server.restart();
    acquire_and_release(&lock).await;
}

/// The former master keeps its connections as a replica.
#[tokio::test]
async fn session_follows_its_address_to_a_new_master() {
    let (old, new) = (Server::start(), Server::start());
    let address = Switch::to(&old);
    let lock = lock(&session(&address.url()).await);
    acquire_and_release(&lock).await;
    run_command(&old, &["REPLICAOF", "127.0.0.1", &new.addr().port().to_string()]).await;
    address.switch_to(&new);
    let guard = lock.acquire().await.unwrap();
    assert_eq!(new.connection().await.exists("lh1:mutex:{a}").await, Ok(true));
    guard.release().await.unwrap();
}

/// The stall is longer than the default timeout of redis-rs.
#[tokio::test]
async fn release_outlasts_a_stall() {
    let server = Server::start();
    let builder = Session::builder(server.url()).unwrap().connect_timeout(TIMEOUT / 2);
    let session = builder.response_timeout(TIMEOUT).connect().await.unwrap();
    let guard = lock(&session).acquire().await.unwrap();
    server.freeze();
    let thaw = async {
        sleep(800 * MS).await;
        server.thaw();
    };
    tokio::join!(guard.release(), thaw).0.unwrap();
}

#[tokio::test]
async fn worker_starts_on_a_full_server() {
    let server = Server::start();
    let producer = JobQueue::new(&session(&server.url()).await, "mail").unwrap();
    producer.push("key", "job").await.unwrap();
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let queue = JobQueue::new(&session(&server.url()).await, "mail").unwrap();
    let is_empty = async || producer.status().await.unwrap().jobs == 0;
    tokio::select! {
        ended = queue.work(1, |_| async { Ok(()) }) => panic!("{ended:?}"),
        _ = eventually(TIMEOUT, "the job has run", is_empty) => {}
    }
}

/// One address accepts connections but never answers, and the other refuses them. `simulated::pace` checks the exact
/// time.
#[tokio::test]
async fn connecting_ends_with_its_timeout() {
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let refusing = ClosedPort::reserve();
    for address in [silent.local_addr().unwrap(), refusing.addr()] {
        let builder = Session::builder(format!("redis://{address}/")).unwrap();
        let connecting = builder.connect_timeout(500 * MS).connect();
        let refused = timeout(TIMEOUT, connecting).await.expect("it gives up").unwrap_err();
        let ConnectError::Connect(cause) = refused else { panic!("{refused:?}") };
        assert_eq!(cause.kind(), BackendErrorKind::Unreachable);
    }
}

/// Calls are dropped at various moments, on a connection that other tasks use too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_calls_shift_no_replies() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let running = Arc::new(AtomicBool::new(true));
    let mut readers = JoinSet::new();
    for limit in 1..=8 {
        let semaphore = Semaphore::new(&session, format!("limit {limit}"), limit).unwrap();
        let running = running.clone();
        readers.spawn(async move {
            semaphore.set_limit(limit).await.unwrap();
            while running.load(Ordering::Relaxed) {
                assert_eq!(semaphore.usage().await.unwrap().limit, limit);
            }
        });
    }
    let (lock, mut dropped) = (lock(&session), 0);
    for round in 0..rounds(2000) {
        dropped += u32::from(dropped_after(moment(round), lock.acquire()).await.is_none());
    }
    running.store(false, Ordering::Relaxed);
    readers.join_all().await;
    assert!(dropped > 10, "only {dropped} calls were dropped");
    eventually(TIMEOUT, "all is released", async || session.statistics().tracked == 0).await;
}

/// One shard behind a proxy restarts. It has a lock, and also the first key that a probe could choose.
#[tokio::test]
async fn bad_shard_fails_only_its_own_tries() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let session = Session::connect(proxy.url()).await.unwrap();
    let [bad, good] = ["probe-0", "a"].map(|name| Mutex::new(&session, name).unwrap());
    proxy.replace_replies(Pick::any().containing("probe-0"), "-LOADING later");
    assert!(bad.try_acquire().await.is_err());
    assert!(good.try_acquire().await.unwrap().is_some());
}
