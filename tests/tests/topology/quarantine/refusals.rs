//! Where a quarantine could not keep its promise, it is refused with the remedy.

use leasehold::rwlock::UpgradeError;
use leasehold::{
    AdoptError, BackendErrorKind, ConnectError, Event, Mutex, QuorumLock, RwLock, Session, Severity,
};
use leasehold_tests::scene::{EventLog, TIMEOUT, run_command, session};
use leasehold_tests::topology::start_together;

use super::{LEASE, LONG_LEASE, builder, finding, follow, hold, start};
use crate::shared_cluster;

#[tokio::test]
async fn sessions_acquires_and_the_preflight_name_the_remedy() {
    let [server, replica] = &*start_together(2, start) else { unreachable!() };
    let session = builder(server, 1).connect().await.unwrap();
    let lock = Mutex::new(&session, "a").unwrap();
    let is_refused = async |remedy: &str| {
        let (severity, found) = finding(&session).await;
        assert_eq!(severity, Severity::Problem, "{found}");
        let connect = builder(server, 1).connect().await.unwrap_err().to_string();
        let acquire = lock.acquire_within(LEASE).await.unwrap_err().to_string();
        for text in [found, connect, acquire] {
            assert!(text.contains(remedy), "{text}");
        }
    };
    assert_eq!(finding(&session).await.0, Severity::Note);
    hold(&lock).await.release().await.unwrap();
    assert_eq!(finding(&session).await.0, Severity::Good);

    run_command(server, &["ACL", "SETUSER", "default", "-info"]).await;
    is_refused("needs INFO").await;
    run_command(server, &["ACL", "SETUSER", "default", "+info"]).await;

    // The open session would replace a deleted marker with its own.
    run_command(server, &["HSET", "lh1:quarantine", "servers", "2"]).await;
    let two = builder(server, 2).connect().await.unwrap();
    is_refused("have declared 2 servers and a lease of 4s").await;
    assert!(finding(&two).await.1.contains("1 of 2 servers"));

    run_command(server, &["HSET", "lh1:quarantine", "servers", "1"]).await;
    follow(replica, server.addr().port()).await;
    is_refused("declare all of them").await;
}

#[tokio::test]
async fn cluster_is_refused_by_any_address() {
    let node = &shared_cluster().await.nodes()[0];
    let as_cluster = Session::cluster_builder([node.url()]).unwrap().quarantine(1, LEASE);
    assert!(matches!(as_cluster.connect().await, Err(ConnectError::Config(_))));
    let error = builder(node, 1).connect().await.unwrap_err().to_string();
    assert!(error.contains("cluster"), "{error}");
}

#[tokio::test]
async fn adoption_and_upgrade_are_refused_before_they_change_anything() {
    let (server, events) = (start(), EventLog::default());
    let session = events.record(builder(&server, 1)).connect().await.unwrap();
    let (mutex, lock) = (Mutex::new(&session, "a").unwrap(), RwLock::new(&session, "b").unwrap());
    let owner = hold(&mutex).await.detach();
    let (reading, writing) =
        (lock.read().acquire().await.unwrap(), RwLock::new(&session, "c").unwrap());
    let writer = writing.write().acquire().await.unwrap();
    run_command(&server, &["DEL", "lh1:quarantine"]).await;

    let Err(AdoptError::Backend { source, .. }) = mutex.adopt(&owner).await else {
        panic!("adopted")
    };
    assert_eq!(source.kind(), BackendErrorKind::Quarantined);
    assert!(mutex.is_locked().await.unwrap());
    let Err(UpgradeError::Backend { guard, source }) = lock.try_upgrade(reading).await else {
        panic!("upgraded")
    };
    assert_eq!(source.kind(), BackendErrorKind::Quarantined);
    let downgraded = writing.downgrade(writer).await.unwrap();

    let owner = hold(&mutex).await.detach();
    assert!(mutex.adopt(&owner).await.unwrap().is_held() && downgraded.is_held());
    assert!(lock.try_upgrade(guard).await.unwrap().is_held());
    assert_eq!(events.count(|event| matches!(event, Event::Quarantined { .. })), 2);
}

#[tokio::test]
async fn quorum_lock_does_not_count_a_restarted_server() {
    let servers = start_together(3, start);
    let mut sessions = Vec::new();
    for server in &servers {
        sessions.push(builder(server, 1).connect().await.unwrap());
    }
    let lock = QuorumLock::new(&sessions, "a").unwrap();
    let first = lock.acquire_within(TIMEOUT).await.unwrap();
    servers[1..].iter().for_each(leasehold_tests::Server::restart);
    let second = lock.acquire_within(TIMEOUT).await.unwrap();
    assert!(second.is_held() && !first.is_held());

    sessions[0] = session(&servers[0].url()).await;
    assert_eq!(QuorumLock::new(&sessions, "a").unwrap_err().setting(), "quarantine");
}

/// The master still lists its replica.
#[tokio::test]
async fn missing_majority_is_named_and_costs_no_detached_hold() {
    let [server, replica] = &*start_together(2, start) else { unreachable!() };
    follow(replica, server.addr().port()).await;
    let open = async || builder(server, 2).quarantine(2, LONG_LEASE).connect().await.unwrap();
    let (session, fresh) = (open().await, open().await);
    let mutex = Mutex::new(&session, "a").unwrap();
    let owner = hold(&mutex).await.detach();
    replica.freeze();
    let refused = mutex.adopt(&owner).await.unwrap_err();
    assert!(
        refused.to_string().contains("no majority") && mutex.is_locked().await.unwrap(),
        "{refused}"
    );
    let refused = Mutex::new(&fresh, "b").unwrap().acquire_within(LEASE / 3).await.unwrap_err();
    assert!(matches!(refused, leasehold::AcquireError::NotReplicated { .. }), "{refused}");
    assert_eq!(finding(&session).await.0, Severity::Problem);
}
