//! A quorum lock on a cluster, a master with sentinels, and a single server. Each of them has one vote, even if it is
//! reachable under several addresses.

use leasehold_multi_lock::{AcquireError, BackendErrorKind, QuorumLock, QuorumOptions};
use leasehold_mutex::Session;
use leasehold_tests::scene::session;
use leasehold_tests::topology::{Sentinels, start_together};
use leasehold_tests::units::SECOND;
use leasehold_tests::{Server, acl};

use crate::shared_cluster;

fn lock(sessions: [&Session; 3], name: &str) -> QuorumLock {
    // The default timeout is too short for a busy machine.
    let options = QuorumOptions::default().node_timeout(3 * SECOND);
    QuorumLock::with_options(&sessions.map(Clone::clone), name, options).expect("legal options")
}

#[tokio::test]
async fn every_topology_has_one_vote() {
    let (cluster, sentinels) = tokio::join!(shared_cluster(), Sentinels::start());
    let single = Server::start();
    let at_cluster =
        async || Session::cluster_builder(cluster.urls()).unwrap().connect().await.unwrap();
    let at_sentinels = async || {
        let builder = Session::sentinel_builder(sentinels.urls(), sentinels.service());
        builder.unwrap().connect().await.unwrap()
    };
    let (a, b, c) = (at_cluster().await, at_sentinels().await, session(&single.url()).await);
    let (a2, b2) = (at_cluster().await, at_sentinels().await);
    let c2 = session(&format!("{}1", single.url())).await;
    let guard = lock([&a, &b, &c], "vote").acquire().await.unwrap();
    assert_eq!(guard.nodes_held(), 3);
    assert!(lock([&a2, &b2, &c2], "vote").try_acquire().await.unwrap().is_none());
    assert_eq!(guard.release().await.unwrap().released(), 3);

    let node = session(&cluster.urls()[0]).await;
    let master = session(&sentinels.servers()[0].url()).await;
    for (what, sessions, (one, other)) in [
        ("a cluster twice", [&a, &a2, &c], (0, 1)),
        ("a cluster and one of its nodes", [&node, &c, &a], (0, 2)),
        ("sentinels twice", [&c, &b, &b2], (1, 2)),
        ("sentinels and their master", [&b, &master, &c], (0, 1)),
        ("two databases of a server", [&a, &c, &c2], (1, 2)),
    ] {
        let refused = lock(sessions, "twice").acquire().await;
        let Err(AcquireError::Config(error)) = refused else { panic!("{what}: {refused:?}") };
        let both = format!("sessions {one} and {other}");
        assert!(error.to_string().contains(&both), "{what}: {error}");
    }
    single.kill();
    let guard = lock([&a2, &b2, &c2], "vote").acquire().await.expect("two of three");
    assert_eq!(guard.nodes_held(), 2);
}

#[tokio::test]
async fn quorum_lock_needs_the_rights_of_a_mutex() {
    let servers = start_together(3, Server::start);
    let mut sessions = Vec::new();
    for server in &servers {
        acl::user(server, "app", "").await;
        sessions.push(session(&acl::url(server, "app")).await);
    }
    let sessions: [_; 3] = sessions.try_into().unwrap();
    let guard = lock(sessions.each_ref(), "a").acquire().await.unwrap();
    assert_eq!(guard.release().await.unwrap().released(), 3);
    for server in &servers {
        assert_eq!(acl::refused(server, "app").await, Vec::<String>::new());
        acl::change(server, "app", "-pubsub|numsub").await;
    }
    tokio::time::sleep(SECOND).await; // New locks share a check for this long.
    let Err(AcquireError::Backend { source: error, .. }) =
        lock(sessions.each_ref(), "b").acquire().await
    else {
        panic!("the lock cannot check that the servers are different")
    };
    assert_eq!(error.kind(), BackendErrorKind::NoPermission);
}
