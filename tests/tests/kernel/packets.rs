//! TCP resends what the network has lost.

use leasehold::{LockOptions, Session};
use leasehold_tests::Server;
use leasehold_tests::scene::{TIMEOUT, keys_left, mutex};
use leasehold_tests::units::SECOND;
use tokio::time::sleep;

use crate::host::isolated;

#[test]
fn session_opens_whichever_syn_is_lost() {
    isolated(async |host| {
        let server = Server::start();
        for lost in 0..3 {
            host.drop_packets(&format!(
                "tcp flags & (syn|ack) == syn numgen inc mod 999 == {lost}"
            ));
            Session::connect(&server.url()).await.unwrap();
            host.heal();
        }
    });
}

/// The kernel would resend the acquire after about 13 and 27 seconds. The session gives up its cancellation in between, after
/// `waiter_deadline` and `grant_lease`.
#[test]
fn failed_acquire_never_arrives() {
    isolated(async |host| {
        let server = Server::start();
        let session = Session::connect(&server.url()).await.unwrap();
        let lock = |name| mutex(&session, name, LockOptions::default().lease(3 * SECOND));
        lock("loads the scripts").acquire().await.unwrap().release().await.unwrap();
        server.flushall().await;
        host.drop_packets("meta l4proto tcp");
        lock("late").acquire_within(SECOND).await.unwrap_err();
        sleep(22 * SECOND).await;
        assert_eq!(session.statistics().tracked, 0, "the cancellation was given up");
        host.heal();
        sleep(9 * SECOND).await;
        assert_eq!(server.dbsize().await, 0);
    });
}

#[test]
fn shutdown_delivers_releases_whose_packets_are_lost() {
    isolated(async |host| {
        let server = Server::start();
        for loss in [SECOND / 2, 3 * SECOND] {
            let session = Session::connect(&server.url()).await.unwrap();
            let lock = |name| mutex(&session, name, LockOptions::default());
            let dropped = lock("dropped").acquire().await.unwrap();
            let _kept = lock("kept").acquire().await.unwrap();
            host.drop_packets("meta l4proto tcp");
            drop(dropped);
            let healing = async {
                sleep(loss).await;
                host.heal();
            };
            tokio::join!(session.shutdown(TIMEOUT), healing).0.unwrap();
            assert_eq!(keys_left(&server).await, [""; 0]);
        }
    });
}
