//! Hand-overs between two sessions on a cluster.

use leasehold_mutex::{LockOptions, Session};
use leasehold_tests::scenarios::Kind;

use crate::shared_cluster;

#[tokio::test]
async fn every_master_hands_every_kind_over_by_message() {
    let cluster = shared_cluster().await;
    let connect =
        async || Session::cluster_builder(cluster.urls()).unwrap().connect().await.unwrap();
    let (one, two) = (connect().await, connect().await);
    for kind in Kind::ALL {
        // Both semaphores set a limit, so each kind needs its own names.
        for name in cluster.name_for_each_master(&format!("hand-over-{kind:?}")).await {
            let next = kind.rival().lock(&two, &*name, LockOptions::default());
            let guard = kind.lock(&one, &*name, LockOptions::default()).acquire().await.unwrap();
            let (before, waiter) = (two.statistics().pushed_grants, next.waiter(1).await);
            guard.release().await.unwrap();
            waiter.await.unwrap().release().await.unwrap();
            assert_eq!(two.statistics().pushed_grants, before + 1, "{name}");
            assert!(next.has_waiters(0).await, "{name}");
        }
    }
}
