//! The nodes of a cluster change their addresses, and other clusters get the former ones.

use std::time::Duration;

use leasehold_mutex::{Event, Session};
use leasehold_simulation::{Cluster, Network, Server};
use leasehold_tests::scene::EventLog;
use leasehold_tests::units::{GRACE, HOUR, MINUTE, MS, SECOND};
use tokio::time::{sleep, timeout};

use super::{SLOT, lock, open, play, use_lock};

fn two_clusters(network: &Network) -> [Cluster; 2] {
    ["own", "other"].map(|name| Cluster::start(network, name, 3, 1))
}

/// The key of a fencing token stays for an hour after a grant.
fn has_granted(cluster: &Cluster) -> bool {
    cluster.nodes().iter().any(|node| !node.snapshot().is_empty())
}

fn replacements(events: &EventLog) -> usize {
    events.count(|event| matches!(event, Event::ClusterReplaced { .. }))
}

#[test]
fn reused_address_gets_no_script() {
    play(async |network| {
        let [own, other] = two_clusters(network);
        let (session, events) = open(own.session()).await;
        let guard = lock(&session).acquire().await.unwrap();
        own.nodes()[1].restart(6 * SECOND);
        network.point("own-2", &other.nodes()[1]);
        let error = use_lock(&session).await.unwrap_err();
        assert!(error.to_string().contains("own-2:6379 is not a node of"), "{error}");

        own.move_node(&own.nodes()[1], "new");
        own.announce(&own.nodes()[1]);
        network.point("own-2", &other.nodes()[1]);
        sleep(MINUTE).await;
        guard.release().await.unwrap();
        assert!(!has_granted(&other));
        assert_eq!(replacements(&events), 0);
    });
}

#[test]
fn redirect_to_another_cluster_is_not_followed() {
    play(async |network| {
        let [own, other] = two_clusters(network);
        let (session, _) = open(own.session()).await;
        own.move_slot(SLOT, &own.nodes()[3], [Duration::ZERO; 4]).await;
        network.point("own-4", &other.nodes()[1]);
        use_lock(&session).await.unwrap_err();
        network.point("own-4", &own.nodes()[3]);
        use_lock(&session).await.unwrap();
        assert!(!has_granted(&other));
    });
}

/// The session runs no script for a lock, but that does not make its cluster dead.
#[test]
fn idle_session_ignores_a_reused_seed() {
    play(async |network| {
        let [own, other] = two_clusters(network);
        let (session, events) = open(own.session()).await;
        sleep(MINUTE).await;
        own.nodes()[0].restart(HOUR);
        network.point("own-1", &other.nodes()[0]);
        sleep(30 * SECOND).await;
        use_lock(&session).await.unwrap();
        assert!(!has_granted(&other));
        assert_eq!(replacements(&events), 0);
    });
}

#[test]
fn only_a_seed_leads_to_a_new_cluster() {
    play(async |network| {
        let [own, other] = two_clusters(network);
        let (session, _) = open(own.session()).await;
        own.nodes().iter().for_each(|node| node.restart(HOUR));
        network.point("own-3", &other.nodes()[2]);
        sleep(30 * SECOND).await;
        use_lock(&session).await.unwrap_err();
    });
}

/// The leftover node still answers lookups, with the former slot map.
#[test]
fn rebuilt_cluster_is_accepted_despite_a_leftover() {
    play(async |network| {
        let [own, rebuilt] = two_clusters(network);
        let (session, events) = open(own.session()).await;
        own.nodes()[0].answer_scripts(Some("-CLUSTERDOWN The cluster is down"));
        own.nodes()[1..].iter().for_each(|node| node.restart(HOUR));
        network.point("own-service", &rebuilt.nodes()[0]);
        lock(&session).acquire_within(9 * SECOND).await.unwrap_err();
        use_lock(&session).await.unwrap();
        sleep(MINUTE).await;
        use_lock(&session).await.unwrap();
        assert!(has_granted(&rebuilt));
        assert_eq!(replacements(&events), 1);
    });
}

/// The former cluster only stalls, and grants the lock again when its lease has ended there.
#[test]
fn holder_that_moves_to_another_cluster_loses_its_lock() {
    play(async |network| {
        let [own, other] = two_clusters(network);
        let (session, events) = open(own.session()).await;
        let guard = lock(&session).acquire().await.unwrap();
        own.nodes().iter().for_each(|node| node.freeze(25 * SECOND));
        network.point("own-service", &other.nodes()[0]);
        while replacements(&events) == 0 {
            assert!(guard.is_held());
            sleep(100 * MS).await;
        }
        timeout(SECOND, guard.lost()).await.unwrap();
        use_lock(&session).await.unwrap();
    });
}

#[test]
fn proxy_at_one_address_may_change_ids() {
    play(async |network| {
        let proxy = Cluster::start(network, "proxy", 1, 1);
        let (session, events) = open(Session::cluster_builder(["redis://proxy-1/"]).unwrap()).await;
        proxy.change_ids();
        proxy.nodes()[0].restart(Duration::ZERO);
        drop(lock(&session).acquire_within(GRACE + 100 * MS).await.unwrap());
        assert_eq!(replacements(&events), 0);
    });
}

/// The open connections keep serving scripts, which must not keep the session from accepting the new ids.
#[test]
fn hold_survives_new_ids_at_several_addresses() {
    play(async |network| {
        let proxy = Cluster::start(network, "proxy", 3, 1);
        let (session, events) = open(proxy.session()).await;
        let guard = lock(&session).acquire().await.unwrap();
        proxy.change_ids();
        sleep(MINUTE).await;
        assert_eq!(replacements(&events), 1);
        guard.release().await.unwrap();
    });
}

/// Checks that the session uses the lock without losing an inbox, and then leaves the nodes nearly alone.
async fn assert_settles(cluster: &Cluster, session: &Session, events: &EventLog) {
    use_lock(session).await.unwrap();
    sleep(5 * SECOND).await;
    let reported = events.all();
    assert_eq!(reported.last(), Some(&Event::InboxUp));
    let calls = || cluster.nodes().iter().map(Server::calls).sum::<u64>();
    let before = calls();
    for _ in 0..3 {
        sleep(10 * SECOND).await;
        use_lock(session).await.unwrap();
    }
    assert_eq!(events.all().len(), reported.len());
    assert!(calls() - before < 30, "{} calls", calls() - before);
}

/// The second round shows that the session lets go of the addresses that it has kept.
#[test]
fn session_settles_although_nodes_misname_themselves() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let (session, events) = open(cluster.session()).await;
        for round in 0..2 {
            for (number, node) in cluster.nodes().iter().enumerate() {
                cluster.move_node(node, &format!("pod-{round}-{number}"));
                sleep(3 * SECOND).await;
            }
            assert_settles(&cluster, &session, &events).await;
        }
    });
}

/// Both addresses still work, so only a redirect shows that they are wrong.
#[test]
fn session_settles_after_nodes_swap_addresses() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let (session, events) = open(cluster.session()).await;
        cluster.move_node(&cluster.nodes()[1], "nowhere");
        cluster.move_node(&cluster.nodes()[3], "node-2");
        cluster.move_node(&cluster.nodes()[1], "node-4");
        assert_settles(&cluster, &session, &events).await;
    });
}

/// Only the caller's connection survives, so no lookup gets as far as the new slot map.
#[test]
fn busy_connection_does_not_hide_new_ids() {
    play(async |network| {
        let proxy = Cluster::start(network, "proxy", 3, 1);
        let (session, events) = open(proxy.session()).await;
        use_lock(&session).await.unwrap();
        proxy.change_ids();
        let master = &proxy.nodes()[1];
        let background = master.connections().into_iter().find(|id| !master.is_subscribed(*id));
        master.cut(background.unwrap());
        for _ in 0..400 {
            drop(use_lock(&session).await);
            sleep(100 * MS).await;
        }
        assert_eq!(replacements(&events), 1);
    });
}
