//! `connect_lazy` with what the simulated server lacks: passwords, pools and proxies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use deadpool_redis::Hook;
use leasehold::{
    AcquireError, BackendErrorKind, Commands, Event, MultiLock, Mutex, QuorumLock, Session,
};
use leasehold_tests::observe::kill_connections;
use leasehold_tests::proxy::Profile;
use leasehold_tests::scene::{EventLog, TIMEOUT, run_command};
use leasehold_tests::units::SECOND;
use leasehold_tests::{FaultProxy, Pick, Server, Transport, eventually};
use redis::aio::MultiplexedConnection;

use super::pool_of;
use crate::quick_session;

/// Returns the cause of a refusal.
pub(super) async fn refusal(session: &Session, kind: BackendErrorKind) -> String {
    let refused = Mutex::new(session, "a").expect("a name").acquire_within(TIMEOUT).await;
    let Err(AcquireError::Backend { source, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!(source.kind(), kind, "{source}");
    source.to_string()
}

pub(super) async fn assert_works_soon(session: &Session) {
    let mutex = Mutex::new(session, "a").expect("a name");
    eventually(TIMEOUT, "it acquires", async || matches!(mutex.try_acquire().await, Ok(Some(_))))
        .await;
}

#[tokio::test]
async fn session_works_once_its_user_exists() {
    let (server, events) = (Server::start(), EventLog::default());
    let builder = quick_session(&format!("redis://app:hush@{}/", server.addr()));
    let session = events.record(builder).connect_lazy().unwrap();
    assert!(refusal(&session, BackendErrorKind::Auth).await.contains("WRONGPASS"));
    run_command(&server, &["ACL", "SETUSER", "app", "on", ">hush", "~*", "&*", "+@all"]).await;
    assert_works_soon(&session).await;
    eventually(TIMEOUT, "it says so", async || events.all().contains(&Event::Connected)).await;
    let reported = format!("{:?}", events.all());
    assert!(reported.contains("WRONGPASS") && !reported.contains("hush"), "{reported}");
}

#[tokio::test]
async fn pool_has_to_lead_to_the_same_server() {
    let (server, another) = (Server::start(), Server::start());
    let over = |pool| quick_session(&server.url()).commands(pool).connect_lazy().unwrap();
    let cause = refusal(&over(pool_of(&another, 2)), BackendErrorKind::Unsupported).await;
    assert!(cause.contains("another server"), "{cause}");
    assert_works_soon(&over(pool_of(&server, 2))).await;
}

/// I1: the session's own connection would pass the check, and open in the wrong database.
#[tokio::test]
async fn refused_session_stays_refused_without_the_users_connection() {
    for source in ["pool", "exhausted pool", "connection"] {
        let server = Server::start();
        let url = format!("redis://{}/1", server.addr());
        let (pool, client) = (Transport::pool(&url, 1), redis::Client::open(&*url).unwrap());
        let commands = match source {
            "connection" => {
                Commands::from(client.get_multiplexed_async_connection().await.unwrap())
            }
            _ => pool.clone().into(),
        };
        let builder = quick_session(&server.url()).connect_timeout(SECOND / 2);
        let session = builder.commands(commands).connect_lazy().unwrap();
        let is_refused = async || {
            refusal(&session, BackendErrorKind::Unsupported).await.contains("another server")
        };
        assert!(is_refused().await);
        let _busy = if source == "exhausted pool" { Some(pool.get().await.unwrap()) } else { None };
        kill_connections(&server, "normal").await;
        server.reset_stats().await;
        let has_checked = async || server.command_calls().await.of(&["exists"]) >= 4;
        let mutex = Mutex::new(&session, "a").unwrap();
        eventually(TIMEOUT, "it has tried again", async || {
            assert!(mutex.try_acquire().await.is_err(), "{source}");
            has_checked().await
        })
        .await;
        eventually(TIMEOUT, "it names the cause", async || {
            mutex.try_acquire().await.unwrap_err().to_string().contains("another server")
        })
        .await;
    }
}

/// The failed check outlasts the backoff. Trying that connection again would only delay the session.
#[tokio::test]
async fn silent_connection_is_checked_only_once() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let pool = Transport::pool(proxy.url(), 2);
    proxy.drop_replies(Pick::any().containing("DEL"));
    let builder = quick_session(&server.url()).response_timeout(2 * SECOND);
    assert_works_soon(&builder.commands(pool).connect_lazy().unwrap()).await;
    assert_eq!(proxy.connections(), 1);
}

/// In the end, the pool's new connections select the right database.
#[tokio::test]
async fn refused_session_spares_the_pool_and_opens_once_that_is_mended() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let is_mended = Arc::new(AtomicBool::new(false));
    let database = is_mended.clone();
    let select = Hook::async_fn(move |connection: &mut MultiplexedConnection, _| {
        let database = u8::from(!database.load(Ordering::Relaxed));
        Box::pin(async move {
            redis::cmd("SELECT").arg(database).exec_async(connection).await.unwrap();
            Ok(())
        })
    });
    let pool = deadpool_redis::Config::from_url(proxy.url()).builder().unwrap();
    let pool = pool.runtime(deadpool_redis::Runtime::Tokio1).post_create(select).build().unwrap();
    let start = std::time::Instant::now();
    let session = quick_session(&server.url()).commands(pool).connect_lazy().unwrap();
    let has_checked = async || server.command_calls().await.of(&["exists"]) >= 10;
    eventually(TIMEOUT, "it has tried again", has_checked).await;
    let doublings = (start.elapsed().as_secs() + 2).ilog2();
    assert!(proxy.connections() <= u64::from(doublings) + 2, "{}", proxy.connections());
    assert!(refusal(&session, BackendErrorKind::Unsupported).await.contains("another server"));
    is_mended.store(true, Ordering::Relaxed);
    assert_works_soon(&session).await;
}

/// I1: this proxy would put both locks at the shard of the first.
#[tokio::test]
async fn early_multi_lock_respects_hidden_shards() {
    let server = Server::start();
    let proxy = FaultProxy::imitating(&server, Profile::Partitioning);
    proxy.delay(SECOND / 50);
    let session = quick_session(proxy.url()).connect_lazy().unwrap();
    let locks = ["a", "b"].map(|name| Mutex::new(&session, name).unwrap());
    let _both = MultiLock::all(&locks).acquire_within(TIMEOUT).await.unwrap();
    for lock in locks {
        assert!(lock.try_acquire().await.unwrap().is_none());
    }
}

#[tokio::test]
async fn quarantine_works_once_the_proxy_is_replaced() {
    let (server, events) = (Server::start(), EventLog::default());
    let proxy = FaultProxy::imitating(&server, Profile::Partitioning);
    let builder = quick_session(proxy.url()).quarantine(1, SECOND);
    let session = events.record(builder).connect_lazy().unwrap();
    assert!(refusal(&session, BackendErrorKind::Unsupported).await.contains("proxy"));
    proxy.stop_imitating();
    eventually(TIMEOUT, "it connects", async || events.all().contains(&Event::Connected)).await;
    assert_eq!(events.count(|event| matches!(event, Event::Polling { .. })), 0);
}

#[tokio::test]
async fn quorum_lock_needs_only_a_majority_to_start() {
    let servers = [(); 3].map(|()| Server::start());
    servers[0].kill();
    let sessions = servers.each_ref().map(|it| quick_session(&it.url()).connect_lazy().unwrap());
    let lock = QuorumLock::new(&sessions, "a").unwrap();
    eventually(TIMEOUT, "it acquires", async || matches!(lock.try_acquire().await, Ok(Some(_))))
        .await;
}
