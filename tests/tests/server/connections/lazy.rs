//! `connect_lazy` with what the simulated server lacks: passwords and proxies.

use leasehold::{AcquireError, BackendErrorKind, Event, MultiLock, Mutex, QuorumLock, Session};
use leasehold_tests::proxy::Profile;
use leasehold_tests::scene::{EventLog, TIMEOUT, run_command};
use leasehold_tests::units::SECOND;
use leasehold_tests::{FaultProxy, Server, eventually};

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
