//! A cluster with proxies before its nodes. They lose replies, and make one master unreachable.

use futures_util::FutureExt;
use leasehold_multi_lock::{AcquireError, BackendErrorKind, MultiLock};
use leasehold_mutex::{LockOptions, Mutex, ReleaseError, Session};
use leasehold_tests::scene::{TIMEOUT, mutex};
use leasehold_tests::topology::Cluster;
use leasehold_tests::units::SECOND;
use leasehold_tests::{FaultProxy, Pick, eventually};

/// A mutex on each master, and a multi-lock of all of them.
struct Members {
    cluster: Cluster,
    proxies: Vec<FaultProxy>,
    session: Session,
    locks: Vec<Mutex>,
    all: MultiLock,
}

impl Members {
    async fn start() -> Self {
        let cluster = Cluster::start(3, 0).await;
        let names = cluster.name_for_each_master("member").await;
        let proxies = cluster.behind_proxies().await;
        let builder = Session::cluster_builder([proxies[0].url()]).expect("a URL");
        let session = builder.response_timeout(3 * SECOND).connect().await.expect("a session");
        let locks: Vec<_> =
            names.iter().map(|name| mutex(&session, name, LockOptions::default())).collect();
        let all = MultiLock::all(&locks);
        Self { cluster, proxies, session, locks, all }
    }

    /// The masters on which a lock is held or waited for.
    async fn in_use(&self) -> Vec<usize> {
        let mut in_use = Vec::new();
        for (number, node) in self.cluster.nodes().iter().enumerate() {
            let may_remain = |key: &Vec<u8>| key.ends_with(b":token") || key.ends_with(b":gone");
            if !node.keys().await.iter().all(may_remain) {
                in_use.push(number);
            }
        }
        in_use
    }

    async fn assert_clean(&self) {
        let is_clean =
            async || self.session.statistics().tracked == 0 && self.in_use().await.is_empty();
        eventually(TIMEOUT, "nothing is left", is_clean).await;
    }
}

/// I6, I7: every third call gets no reply. It is sent again, but counts only once.
async fn lost_replies_count_no_call_twice(members: &Members) {
    for proxy in &members.proxies {
        proxy.cut_after_request(Pick::every(3).containing("EVALSHA"));
    }
    for _ in 0..20 {
        let guard = members.all.acquire_within(2 * TIMEOUT).await.unwrap();
        for lock in &members.locks {
            assert_eq!(lock.holders().await.unwrap().len(), 1);
        }
        if let Err(error) = guard.release().await {
            let mut failed = error.failed();
            assert!(failed.all(|(_, it)| matches!(it, ReleaseError::Unknown { .. })), "{error}");
        }
    }
    for proxy in &members.proxies {
        assert!(proxy.connections() > 10, "connections were cut");
        proxy.cut_after_request(Pick::none());
    }
    members.assert_clean().await;
}

/// I9, I16
async fn silent_master_blocks_no_other(members: &Members, silent: usize) {
    let guard = members.all.acquire_within(2 * TIMEOUT).await.unwrap();
    assert_eq!(members.in_use().await, [0, 1, 2]);
    members.proxies[silent].black_hole(true);
    let error = guard.release().await.unwrap_err();
    assert_eq!(error.failed().count(), 1, "{error}");
    assert_eq!(members.in_use().await, [silent]);

    let refused = members.all.acquire_within(3 * SECOND).await;
    let Err(AcquireError::Backend { source: error, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!(error.kind(), BackendErrorKind::Unreachable);
    let others_are_free = async || members.in_use().await == [silent];
    eventually(TIMEOUT, "the others are free again", others_are_free).await;
    members.proxies[silent].black_hole(false);
    members.assert_clean().await;
}

#[tokio::test]
async fn unreliable_connections_leave_no_locks() {
    let members = Members::start().await;
    lost_replies_count_no_call_twice(&members).await;
    for silent in [0, 2] {
        silent_master_blocks_no_other(&members, silent).await;
    }
    members.all.acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn tries_fail_at_once_only_at_a_dead_master() {
    let Members { proxies, locks, .. } = &Members::start().await;
    proxies[1].black_hole(true);
    assert!(locks[1].try_acquire().await.is_err());
    let fails_at_once =
        async || locks[1].try_acquire().now_or_never().is_some_and(|it| it.is_err());
    eventually(TIMEOUT, "tries fail at once", fails_at_once).await;
    assert!(locks[0].try_acquire().await.unwrap().is_some());
    proxies[1].black_hole(false);
    eventually(TIMEOUT, "tries work again", async || locks[1].try_acquire().await.is_ok()).await;
}
