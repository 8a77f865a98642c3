//! A session learns replicas and other sentinels, and asks them when the servers that the user has named are gone.

use std::time::Duration;

use leasehold_mutex::Session;
use leasehold_simulation::{Cluster, Replicated};
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::time::sleep;

use super::{lock, open, play, use_lock};

/// Redis lists a new replica only once it has replicated a write, which may be the session's first.
#[test]
fn hold_survives_the_only_named_node() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 1, 1);
        let [master, replica] = cluster.nodes() else { unreachable!("one shard") };
        let (session, _) = open(Session::cluster_builder(["redis://node-1/"]).unwrap()).await;
        let guard = lock(&session).acquire().await.unwrap();
        cluster.add_replica(master, replica);
        sleep(3 * SECOND).await;
        cluster.fail_over(master, replica);
        master.restart(HOUR);
        sleep(MINUTE).await;
        guard.release().await.unwrap();
    });
}

#[test]
fn hold_survives_sentinels_that_move() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (session, _) = open(group.session(0)).await;
        let guard = lock(&session).acquire().await.unwrap();
        for (number, sentinel) in (1..).zip(group.sentinels()) {
            group.move_sentinel(sentinel, &format!("sentinel-{number}"), &format!("pod-{number}"));
            sleep(3 * SECOND).await;
        }
        group.switch_over();
        sleep(MINUTE).await;
        guard.release().await.unwrap();
    });
}

#[test]
fn learned_sentinel_has_to_show_its_id() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let [named, second, third] = group.sentinels() else { unreachable!("three sentinels") };
        let builder = Session::sentinel_builder(["redis://sentinel-1/"], "primary").unwrap();
        let (session, _) = open(builder).await;
        sleep(SECOND).await;
        named.restart(HOUR);
        network.point("sentinel-2", third);
        network.point("sentinel-3", second);
        second.cut_process("test");
        third.cut_process("test");
        group.switch_over();
        let error = use_lock(&session).await.unwrap_err();
        assert!(error.to_string().contains("sentinel-1"), "{error}");
        network.point("sentinel-3", third);
        use_lock(&session).await.unwrap();

        // The session has not dropped the user's address.
        third.restart(HOUR);
        named.restart(Duration::ZERO);
        group.switch_over();
        sleep(2 * SECOND).await;
        use_lock(&session).await.unwrap();
    });
}

#[test]
fn learned_sentinel_is_mapped() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 2);
        let [named, learned] = group.sentinels() else { unreachable!("two sentinels") };
        network.vacate("sentinel-2");
        network.point("tunnel", learned);
        let builder = Session::sentinel_builder(["redis://sentinel-1/"], "primary").unwrap();
        let map = |host: &str, port| (host.replace("sentinel-2", "tunnel"), port);
        let (session, _) = open(builder.map_addresses(map)).await;
        sleep(MINUTE).await;
        named.restart(HOUR);
        group.switch_over();
        use_lock(&session).await.unwrap();
    });
}
