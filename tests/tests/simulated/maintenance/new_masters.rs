//! A cluster grows, and a node that no session knows gets the slot of a held lock.

use leasehold_simulation::Cluster;
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::sleep;

use super::{SLOT, lock, open, play};

/// The holder's first renewal would come after the grace.
#[test]
fn holder_keeps_its_lock_through_a_restart_of_a_new_master() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let [(holder, _), (rival, _)] =
            [open(cluster.session()).await, open(cluster.session()).await];
        let guard = lock(&holder).acquire().await.unwrap();
        let new = &cluster.nodes()[3];
        cluster.move_slot(SLOT, new, [MS; 4]).await;
        assert!(lock(&rival).acquire_within(3 * SECOND).await.is_err());
        new.restart(100 * MS);
        new.clear();
        assert!(lock(&rival).acquire_within(MINUTE).await.is_err());
        guard.release().await.unwrap();
    });
}

async fn lookups_in_a_minute(cluster: &Cluster) -> usize {
    cluster.nodes().iter().for_each(|node| node.start_recording());
    sleep(MINUTE).await;
    let count = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).matches("SLOTS").count();
    cluster.nodes().iter().map(|node| count(node.take_recording())).sum()
}

#[test]
fn only_holders_read_the_slot_map_often() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let (session, _) = open(cluster.session()).await;
        let guard = lock(&session).acquire().await.unwrap();
        sleep(MINUTE).await;
        let holding = lookups_in_a_minute(&cluster).await;
        guard.release().await.unwrap();
        let idle = lookups_in_a_minute(&cluster).await;
        assert!((35..=37).contains(&holding) && idle <= 6, "{holding}, then {idle}");
    });
}
