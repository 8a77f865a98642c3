//! A semaphore's pause, a format of aba374c. Earlier releases obey it too.

use std::time::Duration;

use leasehold::{Semaphore, Session};
use leasehold_tests::{Server, acl, eventually};

use crate::fleet::{Client, LEASE, PATIENCE, both_ways_since};
use crate::releases::Release;

const PAUSE: Duration = Duration::from_secs(600);

/// Their clients can't pause, so the test itself is the new process.
fn releases_without_pauses() -> [&'static Release; 3] {
    ["9957db0", "d29e679", "cd3ea2e"].map(Release::get)
}

/// A server with the rights of the release, a process of it with a limit of 2, and an operator's semaphore.
async fn start(release: &Release) -> (Server, Client, Semaphore) {
    let server = Server::builder().clock_shim().start();
    acl::user_with(&server, "app", &release.rule.join(" ")).await;
    let old = Client::start(&release.client, &acl::url(&server, "app"), "vendor").await;
    let builder = Session::builder(acl::url(&server, "app")).expect("a URL").prefix("app:");
    let builder = builder.connect_timeout(PATIENCE).response_timeout(PATIENCE);
    // As in the client, which would discard a grant that is much shorter than its own grant lease.
    let session =
        builder.grant_lease(LEASE).waiter_deadline(LEASE).connect().await.expect("a session");
    (server, old, Semaphore::new(&session, "vendor", 9).expect("legal"))
}

#[tokio::test]
#[ignore = "needs older releases"]
async fn release_waits_until_the_semaphore_is_resumed() {
    for release in releases_without_pauses() {
        let (server, mut old, semaphore) = start(release).await;
        old.hold("acquire permit").await;
        semaphore.pause(PAUSE).await.unwrap();
        assert_eq!(old.ask("try permit").await, "busy");
        old.run("release").await;
        assert_eq!(old.ask("usage").await, "500000000 of 2");

        old.send("acquire permit");
        let waits = async || semaphore.usage().await.unwrap().waiting == 1;
        eventually(PATIENCE, "it waits", waits).await;
        semaphore.resume().await.unwrap();
        old.granted().await;
        assert_eq!(old.ask("usage").await, "1 of 2");
        assert_eq!(acl::refused(&server, "app").await, [""; 0]);
    }
}

#[tokio::test]
#[ignore = "needs older releases"]
async fn release_sets_the_limit_and_outlasts_a_pause() {
    for release in releases_without_pauses() {
        let (server, mut old, semaphore) = start(release).await;
        semaphore.pause(PAUSE).await.unwrap();
        assert_eq!(old.ask("try permit").await, "busy");
        server.clock().forward(PAUSE / 2);
        assert_eq!(old.ask("try permit").await, "busy");
        server.clock().forward(PAUSE / 2);
        old.hold("try permit").await;
        assert_eq!(old.ask("usage").await, "1 of 2");
    }
}

#[tokio::test]
async fn versions_share_a_pause_across_a_restart() {
    both_ways_since("aba374c", async |fleet| {
        fleet.a("permit").await.run("pause 30").await;
        fleet.restart_from_snapshot().await;
        let mut a = fleet.a("permit").await;
        let mut b = fleet.b("permit").await;
        assert_eq!(b.ask("pause-left").await, "30");
        assert_eq!(b.ask("try permit").await, "busy");
        b.run("pause 10").await;
        assert_eq!(a.ask("pause-left").await, "10");
        b.send("acquire permit");
        a.sees_waiting("permit", &[&b]).await;
        a.run("resume").await;
        b.granted().await;
        assert_eq!(b.ask("usage").await, "1 of 2");
    })
    .await;
}
