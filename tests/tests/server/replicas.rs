//! Masters that become replicas, and replicas that become masters.

use futures_util::future::join_all;
use leasehold::{BackendErrorKind, LockOptions, ReleaseError, Session};
use leasehold_runtime::engine::seen_token;
use leasehold_tests::fake::Switch;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::verbs::Everything;
use leasehold_tests::{ClosedPort, Server, eventually};

use crate::quick_session;

async fn follow(replica: &Server, master: &Server) {
    run_command(replica, &["REPLICAOF", "127.0.0.1", &master.addr().port().to_string()]).await;
}

/// A replica's data may be old, so every call to it fails instead of reporting a lock as free or lost.
#[tokio::test]
async fn replica_refuses_all_calls() {
    let server = Server::start();
    let session = quick_session(&server.url()).connect().await.unwrap();
    let held = Everything::acquire(&session).await;
    let mut lasting = Vec::new();
    for kind in Kind::ALL {
        let options = LockOptions::default().lease(600 * SECOND);
        lasting.push(
            kind.lock(&session, format!("lasting {kind:?}"), options).acquire().await.unwrap(),
        );
    }
    let master = ClosedPort::reserve();
    run_command(&server, &["REPLICAOF", "127.0.0.1", &master.addr().port().to_string()]).await;
    let releasing = join_all(lasting.into_iter().map(|guard| guard.release()));
    let (refusals, released) = tokio::join!(held.use_all(), releasing);
    for released in released {
        let Err(ReleaseError::Backend { source, .. } | ReleaseError::Unknown { source, .. }) =
            released
        else {
            panic!("{released:?}")
        };
        assert_eq!(source.kind(), BackendErrorKind::ReadOnly);
    }
    assert!(refusals.len() > 12, "{refusals:?}");
    for (verb, kind) in refusals {
        // Calls are repeated until their time is over, and the short leases of these guards end meanwhile.
        let has_expired = kind.is_none() && ["release", "downgrade"].contains(&verb);
        assert!(kind == Some(BackendErrorKind::ReadOnly) || has_expired, "{verb}: {kind:?}");
    }
    run_command(&server, &["REPLICAOF", "NO", "ONE"]).await;
    for kind in Kind::ALL {
        let lock = kind.lock(&session, format!("{kind:?}"), LockOptions::default());
        lock.acquire_within(TIMEOUT).await.unwrap().release().await.unwrap();
    }
}

/// Locks that the new master does not know are lost. New ones work there, and have higher tokens.
#[tokio::test]
async fn session_follows_its_address_to_the_new_master() {
    let (old, new) = (Server::start(), Server::start());
    let switch = Switch::to(&old);
    let session: Session = session(&switch.url()).await;
    let lease = 6 * SECOND;
    let options = LockOptions::default().lease(lease);
    let mut guards = Vec::new();
    for kind in Kind::ALL {
        let lock = kind.lock(&session, format!("{kind:?}"), options.clone());
        guards.push(lock.acquire().await.unwrap());
    }
    follow(&old, &new).await;
    switch.switch_to(&new);
    let lock = Kind::Mutex.lock(&session, "a", LockOptions::default());
    lock.acquire().await.unwrap().release().await.unwrap();
    for (kind, guard) in Kind::ALL.iter().zip(guards) {
        let earlier = seen_token(&guard);
        guard.release().await.expect("the new master has the hold");
        let next = kind.lock(&session, format!("{kind:?}"), LockOptions::default()).acquire().await;
        let next = seen_token(&next.unwrap());
        assert!(next > earlier || next.is_none() || *kind == Kind::Read, "{kind:?}");
    }
    let pushed = async || {
        let before = session.statistics().pushed_grants;
        let guard = lock.acquire().await.unwrap();
        let next = lock.waiter(1).await;
        guard.release().await.unwrap();
        next.await.unwrap().release().await.unwrap();
        session.statistics().pushed_grants > before
    };
    eventually(TIMEOUT, "messages come from the new master", pushed).await;
}

/// I1: a replica forwards messages to its subscribers, but the master does not count them. So the master
/// considers the grant undelivered, and grants the lock to somebody else. The first waiter must not use its grant.
#[tokio::test]
async fn grant_delivered_by_a_replica_is_refused() {
    let (old, new) = (Server::start(), Server::start());
    let switch = Switch::to(&old);
    let [holder, behind, direct] =
        [session(&old.url()).await, session(&switch.url()).await, session(&new.url()).await]
            .map(|session| Kind::Mutex.lock(&session, "a", LockOptions::default()));
    let held = holder.acquire().await.unwrap();
    let mut waiting = behind.waiter(1).await;
    follow(&new, &old).await;
    eventually(TIMEOUT, "the data is copied", async || direct.has_waiters(1).await).await;
    run_command(&new, &["REPLICAOF", "NO", "ONE"]).await;
    follow(&old, &new).await;
    let mut replica = old.connection().await;
    let linked = async || {
        let info: String =
            redis::cmd("INFO").arg("replication").query_async(&mut replica).await.unwrap();
        info.contains("master_link_status:up")
    };
    eventually(TIMEOUT, "the old master follows the new one", linked).await;
    let mutex = leasehold::Mutex::new(&session(&new.url()).await, "a").unwrap();
    assert_eq!(mutex.force_release(|_| true).await.unwrap().len(), 1);
    let guard = mutex.try_acquire().await.unwrap().expect("the new master has no subscribers");
    switch.switch_to(&new);
    // This is longer than any message or check takes.
    assert!(tokio::time::timeout(1500 * MS, &mut waiting).await.is_err(), "two holders");
    assert!(guard.is_held());
    guard.release().await.unwrap();
    waiting.await.unwrap().release().await.unwrap();
    drop(held);
}
