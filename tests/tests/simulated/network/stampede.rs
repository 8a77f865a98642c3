//! While a master is down, sessions spare the servers that have to replace it.

use leasehold_simulation::{Cluster, Replicated, Server};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::sleep;

use super::{has_inbox, lock, open, play, use_lock, within};
use crate::client::count_recorded;

#[test]
fn session_keeps_its_connections_to_sentinels() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (session, _) = open(group.session(0)).await;
        let slowest = &group.sentinels()[2];
        slowest.delay(slowest.connections()[0], 30 * MS);
        sleep(MINUTE).await;
        group.primary().restart(HOUR);
        let before = slowest.commands();
        let mutex = lock(&session);
        let request = async |number| {
            sleep(10 * MS * number).await;
            mutex.acquire_within(200 * MS).await.unwrap_err()
        };
        futures_util::future::join_all((0..2000).map(request)).await;
        assert_eq!(group.sentinels().iter().map(Server::accepted).collect::<Vec<_>>(), [1; 3]);
        let lookups = (slowest.commands() - before) / 2;
        assert!(lookups < 40, "{lookups} in 20 s");

        group.switch_over();
        within(SECOND, || has_inbox(&group.primary())).await;
        use_lock(&session).await.unwrap();
    });
}

#[test]
fn lazy_session_rarely_reconnects_to_sentinels() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        group.primary().restart(HOUR);
        let _session = group.session(0).connect_lazy().unwrap();
        sleep(20 * SECOND).await;
        assert!(group.sentinels().iter().all(|sentinel| sentinel.accepted() <= 4));
        group.switch_over();
        within(SECOND, || has_inbox(&group.primary())).await;
    });
}

#[test]
fn lookups_of_slots_back_off_and_recover() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let [first, second, master, replica] = cluster.nodes() else { unreachable!("four nodes") };
        cluster.add_replica(master, replica);
        let _session = open(cluster.session()).await;
        master.restart(11 * SECOND);
        first.start_recording();
        second.start_recording();
        sleep(10 * SECOND).await;
        let lookups = count_recorded(first, "SLOTS") + count_recorded(second, "SLOTS");
        assert!((10..20).contains(&lookups), "{lookups} in 10 s");
        cluster.fail_over(master, replica);
        within(SECOND, || has_inbox(replica)).await;

        sleep(5 * SECOND).await;
        cluster.add_replica(replica, master);
        replica.restart(HOUR);
        sleep(50 * MS).await;
        cluster.fail_over(replica, master);
        within(150 * MS, || has_inbox(master)).await;
    });
}
