//! A master that stalls may refuse new connections afterwards. So a holder keeps its connection until it has another.

use leasehold_mutex::SessionBuilder;
use leasehold_simulation::Cluster;

use super::*;
use crate::client::background_connection;
use crate::maintenance::SLOT;

#[test]
fn stall_costs_a_holder_no_connection() {
    simulated(&[Kind::Mutex], async |rig| {
        let lock = rig.lock().await;
        let (hold, server) = (lock.acquire().await, rig.simulation().1);
        let before = rig.connections(lock.client());
        server.refuse_connections(MINUTE);
        server.freeze(3 * SECOND);
        sleep(2 * MINUTE).await;
        assert_eq!(rig.connections(lock.client()), before);
        hold.release().await;
    });
}

const ROUNDS: u32 = 24;

/// The stalls begin at different times, and so meet lookups, renewals and the test of the inbox. In a long one, the connection
/// also counts as stale.
async fn keeps_its_lock(builder: SessionBuilder, master: &Server, round: u32) {
    let (session, _) = open(builder).await;
    let guard = lock(&session).acquire().await.unwrap();
    sleep(SECOND + 610 * MS * round).await;
    let before = master.connections().len();
    master.refuse_connections(MINUTE);
    for &stall in [&[3500, 3500][..], &[5500], &[7000]][round as usize / 2 % 3] {
        master.freeze(stall * MS);
        sleep((stall + 300) * MS).await;
    }
    sleep(MINUTE + 20 * SECOND).await;
    assert!(guard.is_held(), "round {round}");
    assert_eq!(master.connections().len(), before, "round {round}");
    guard.release().await.unwrap();
}

#[test]
fn stalls_of_one_server_cost_no_lock() {
    play(async |network| {
        for round in 0..ROUNDS {
            let group = Replicated::start_with_prefix(network, &format!("group{round}"), 1, 1, 0);
            keeps_its_lock(group.session(0), &group.primary(), round).await;
        }
    });
}

/// The session reads the slot map, looks for another master, and probes for another cluster.
#[test]
fn stalls_in_a_cluster_cost_no_lock() {
    play(async |network| {
        for round in 0..ROUNDS {
            let cluster = Cluster::start(network, &format!("node{round}"), 3, 1);
            let master = &cluster.nodes()[round as usize % 3];
            cluster.move_slot(SLOT, master, [MS; 4]).await;
            keeps_its_lock(cluster.session(), master, round).await;
        }
    });
}

/// The session reads `INFO` every second there.
#[test]
fn stalls_of_a_server_that_may_evict_cost_no_lock() {
    play(async |network| {
        for round in 0..ROUNDS {
            let (prefix, sentinels) = (format!("group{round}"), round % 2 * 3);
            let group = Replicated::start_with_prefix(network, &prefix, 1, 2, sentinels);
            group.primary().show_memory(1 << 20, 1 << 40);
            keeps_its_lock(group.session(0), &group.primary(), round).await;
        }
    });
}

/// The renewal times out in the stall, so its connection is only kept as a spare.
#[test]
fn spare_connection_is_replaced_when_the_server_accepts_another() {
    simulated(&[Kind::Mutex], async |rig| {
        let lock = rig.lock().await;
        let (hold, server) = (lock.acquire().await, rig.simulation().1);
        let spare = background_connection(rig, lock.client());
        server.refuse_connections(MINUTE);
        server.freeze(15 * SECOND);
        sleep(MINUTE - SECOND).await;
        assert!(server.connections().contains(&spare));
        sleep(4 * SECOND).await;
        assert!(!server.connections().contains(&spare));
        hold.release().await;
    });
}

/// It never answers, and must not delay the calls that wait for the server's return.
#[test]
fn dead_connection_is_no_spare() {
    simulated(&[Kind::Mutex], async |rig| {
        let lock = rig.lock().await;
        let (hold, server) = (lock.acquire().await, rig.simulation().1);
        server.silence(background_connection(rig, lock.client()), HOUR);
        server.refuse_connections(26 * SECOND);
        sleep(MINUTE).await;
        hold.release().await;
    });
}

#[test]
fn dead_connection_is_given_up_where_the_marker_is_refused() {
    play(async |network| {
        let group = Replicated::start(network, 1, 1, 0);
        let server = group.primary();
        server.run(&["SET", "lh1:grace:{0}", "no hash"]);
        let (session, _) = open(group.session(0)).await;
        let guard = lock(&session).acquire().await.unwrap();
        let count_calls = async || {
            sleep(20 * SECOND).await;
            let before = server.calls();
            sleep(30 * SECOND).await;
            server.calls() - before
        };
        let usual = count_calls().await;
        server.connections().into_iter().for_each(|id| server.silence(id, HOUR));
        let afterwards = count_calls().await;
        assert!(afterwards.abs_diff(usual) < usual / 4, "{usual} calls, then {afterwards}");
        guard.release().await.unwrap();
    });
}
