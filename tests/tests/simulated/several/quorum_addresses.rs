//! An address of a quorum lock comes to lead to another of its servers, as when a pod's address is given out again.

use leasehold_multi_lock::{AcquireError, QuorumOptions};
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::time::sleep;

use super::{Servers, host, with_servers};

/// Leads the first address of the client "misled" to this server.
async fn reroute(servers: &Servers, to: usize) {
    servers.network.reroute("misled", &host(0), &servers.all[to]);
    sleep(SECOND).await;
}

#[test]
fn server_with_two_addresses_votes_once() {
    with_servers(3, async |servers| {
        let [misled, rival] = servers.clients(["misled", "rival"]).await;
        let lock = misled.quorum_lock(QuorumOptions::default());
        misled.run(async { lock.acquire().await.unwrap().release().await }).await.unwrap();
        servers.all[1].silence_process("rival", HOUR);
        reroute(servers, 1).await;
        let held = rival.run(rival.quorum_lock(QuorumOptions::default()).acquire()).await.unwrap();

        let refused = misled.run(lock.acquire()).await;
        assert!(matches!(refused, Err(AcquireError::TimedOut { .. })), "{refused:?}");
        let explained = misled.run(misled.quorum_lock(QuorumOptions::default()).acquire()).await;
        assert!(matches!(explained, Err(AcquireError::Config(_))), "{explained:?}");

        drop(held);
        sleep(SECOND).await;
        assert_eq!(misled.run(lock.acquire()).await.unwrap().nodes_held(), 2);
        sleep(SECOND).await;
        reroute(servers, 0).await;
        assert_eq!(misled.run(lock.acquire()).await.unwrap().nodes_held(), 3);
    });
}

#[test]
fn server_with_two_addresses_renews_one_vote() {
    with_servers(3, async |servers| {
        let [misled, rival] = servers.clients(["misled", "rival"]).await;
        let lock = misled.quorum_lock(QuorumOptions::default());
        let first = misled.run(lock.acquire()).await.unwrap();
        reroute(servers, 1).await;
        sleep(MINUTE).await;
        assert!(first.is_held(), "two servers are still a majority");

        servers.all[2].silence_process("misled", HOUR);
        let lock = rival.quorum_lock(QuorumOptions::default().retries(1000));
        let second = rival.run(lock.acquire_within(MINUTE)).await.unwrap();
        assert!(second.is_held() && !first.is_held());
    });
}
