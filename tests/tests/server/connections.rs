//! Connections that the session opens itself, and those that a service already has.

mod credentials;
mod lazy;
mod shared;

use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use deadpool_redis::Pool;
use leasehold::{BackendErrorKind, Commands, ConnectError, Event, LockOptions, Mutex, Session};
use leasehold_tests::observe::{dropped_after, kill_connections, moment};
use leasehold_tests::order::{acquire_in_a_burst, assert_keeps_order, patient_lock};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{EventLog, TIMEOUT, run_command, session};
use leasehold_tests::session_lock::Lock;
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{ClosedPort, FaultProxy, Pick, Server, Transport, eventually, rounds};
use redis::AsyncCommands;
use tokio::task::JoinSet;
use tokio::time::timeout;

fn pool_of(server: &Server, size: usize) -> Pool {
    Transport::pool(&server.url(), size)
}

/// A session that sends its commands over an existing connection or pool.
async fn session_over(
    server: &Server,
    connection: impl Into<Commands>,
) -> Result<Session, ConnectError> {
    let builder = Session::builder(server.url()).expect("a URL");
    builder.connect_timeout(3 * SECOND).commands(connection).connect().await
}

fn lock(session: &Session) -> Lock {
    Kind::Mutex.lock(session, "a", LockOptions::default())
}

async fn acquire_and_release(lock: &Lock) {
    lock.acquire().await.expect("granted").release().await.expect("still held");
}

/// The session uses one connection of the pool for all its callers. Waiting callers need none.
#[tokio::test]
async fn pool_lends_one_connection_for_all_calls() {
    let server = Server::start();
    let pool = pool_of(&server, 1);
    let session = session_over(&server, pool.clone()).await.unwrap();
    let lock = lock(&session);
    server.reset_stats().await;
    let guard = lock.acquire().await.unwrap();
    let mut waiting = JoinSet::new();
    for _ in 0..50 {
        let lock = lock.clone();
        waiting.spawn(async move { acquire_and_release(&lock).await });
    }
    eventually(TIMEOUT, "all wait", async || lock.has_waiters(50).await).await;
    guard.release().await.unwrap();
    waiting.join_all().await;
    // deadpool sends these commands each time that it hands out a connection.
    assert_eq!(server.command_calls().await.of(&["ping", "unwatch"]), 0);
}

/// The first burst finds a server without scripts.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn calls_keep_their_order_on_every_connection() {
    let servers = [Server::start()];
    let [server] = &servers;
    for connection in ["own", "given", "pooled"] {
        let prepare = async || {
            let builder = Session::builder(server.url()).unwrap();
            let builder = match connection {
                "given" => builder.commands(server.connection().await),
                "pooled" => builder.commands(pool_of(server, 1)),
                _ => builder,
            };
            let lock = patient_lock(builder).await;
            run_command(server, &["SCRIPT", "FLUSH"]).await;
            lock
        };
        let two_bursts = async |lock: &_| {
            [acquire_in_a_burst(lock).await, acquire_in_a_burst(lock).await].concat()
        };
        assert_keeps_order(&servers, prepare, two_bursts).await;
    }
}

#[tokio::test]
async fn pool_without_a_connection_is_reported() {
    let (server, events) = (Server::start(), EventLog::default());
    let pool = pool_of(&server, 1);
    let open = || {
        let builder = events.record(Session::builder(server.url()).unwrap());
        builder.connect_timeout(3 * SECOND).commands(pool.clone()).connect()
    };
    let taken = pool.get().await.unwrap();
    let refused = open().await.unwrap_err();
    let ConnectError::Connect(cause) = refused else { panic!("{refused:?}") };
    assert_eq!(cause.kind(), BackendErrorKind::Pool);
    assert!(cause.to_string().contains("all of its connections are in use"), "{cause}");
    assert_eq!(events.all(), [Event::PoolExhausted { size: 1 }]);
    drop(taken);
    open().await.unwrap();
    pool.close();
    let refused = open().await.unwrap_err();
    let ConnectError::Connect(cause) = refused else { panic!("{refused:?}") };
    assert_eq!(cause.kind(), BackendErrorKind::Pool);
}

#[tokio::test]
async fn smallest_pool_serves_sessions_and_its_service() {
    let server = Server::start();
    let (pool, events) = (pool_of(&server, 1), EventLog::default());
    let mut sessions = Vec::new();
    for _ in 0..2 {
        let builder = events.record(Session::builder(server.url()).unwrap());
        sessions.push(builder.commands(pool.clone()).connect().await.unwrap());
    }
    let _own = timeout(TIMEOUT, pool.get()).await.expect("a free place").unwrap();
    for session in &sessions {
        acquire_and_release(&lock(session)).await;
    }
    assert_eq!(events.all(), []);
}

/// Connections break because they are killed, or because the server restarts.
#[tokio::test]
async fn broken_connections_are_replaced() {
    let server = Server::start();
    let manager = server.client().get_connection_manager().await.unwrap();
    let sessions = [
        ("the session's own connection", Ok(session(&server.url()).await)),
        ("a pool", session_over(&server, pool_of(&server, 2)).await),
        ("an existing connection", session_over(&server, server.connection().await).await),
        ("a connection manager", session_over(&server, manager).await),
    ];
    for restarts in [false, false, true] {
        for (connection, session) in &sessions {
            println!("{connection}, the server restarts: {restarts}");
            acquire_and_release(&lock(session.as_ref().unwrap())).await;
        }
        if restarts {
            server.restart();
        } else {
            kill_connections(&server, "normal").await;
        }
    }
    for (connection, session) in &sessions {
        println!("{connection}, after the restart");
        acquire_and_release(&lock(session.as_ref().unwrap())).await;
    }
}

#[tokio::test]
async fn commands_to_another_server_are_refused() {
    let (server, another) = (Server::start(), Server::start());
    let mut other_database = server.connection().await;
    let () = redis::cmd("SELECT").arg(1).query_async(&mut other_database).await.unwrap();
    for elsewhere in [another.connection().await, other_database] {
        let refused = session_over(&server, elsewhere).await;
        assert!(matches!(refused, Err(ConnectError::OtherServer)), "{refused:?}");
    }
    assert_eq!((server.dbsize().await, another.dbsize().await), (0, 0));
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
    let shared = server.connection().await;
    let session = session_over(&server, shared.clone()).await.unwrap();
    let running = Arc::new(AtomicBool::new(true));
    let mut readers = JoinSet::new();
    for number in 0..8_u64 {
        let (mut connection, running) = (shared.clone(), running.clone());
        readers.spawn(async move {
            let key = format!("key {number}");
            let () = connection.set(&key, number).await.unwrap();
            while running.load(Ordering::Relaxed) {
                assert_eq!(connection.get::<_, u64>(&key).await.unwrap(), number);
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
