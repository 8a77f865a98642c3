//! A master that stalls may refuse new connections afterwards. So a holder keeps its connection through a stall between
//! two renewals.

use leasehold_mutex::SessionBuilder;
use leasehold_simulation::Cluster;

use super::*;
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

/// The stall ends before the first renewal.
async fn keeps_its_connections(builder: SessionBuilder, master: &Server, quarters: u32) {
    let (session, _) = open(builder).await;
    let guard = lock(&session).acquire().await.unwrap();
    sleep(SECOND + 250 * MS * quarters).await;
    let before = master.connections();
    master.refuse_connections(MINUTE);
    master.freeze(6 * SECOND);
    sleep(MINUTE).await;
    assert_eq!(master.connections(), before, "after {quarters} quarters");
    guard.release().await.unwrap();
}

/// The session reads the slot map, looks for another master, and probes for another cluster.
#[test]
fn stall_in_a_cluster_costs_a_holder_no_connection() {
    play(async |network| {
        for quarters in 0..8 {
            let cluster = Cluster::start(network, &format!("node{quarters}"), 3, 1);
            let master = &cluster.nodes()[quarters as usize % 3];
            cluster.move_slot(SLOT, master, [MS; 4]).await;
            keeps_its_connections(cluster.session(), master, quarters).await;
        }
    });
}

/// The session reads `INFO` every second there.
#[test]
fn stall_of_a_server_that_may_evict_costs_a_holder_no_connection() {
    play(async |network| {
        for quarters in 0..8 {
            let (prefix, sentinels) = (format!("group{quarters}"), quarters % 2 * 3);
            let group = Replicated::start_with_prefix(network, &prefix, 1, 2, sentinels);
            group.primary().show_memory(1 << 20, 1 << 40);
            keeps_its_connections(group.session(0), &group.primary(), quarters).await;
        }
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
