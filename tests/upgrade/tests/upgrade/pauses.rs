//! Releases that know no pauses obey them. Their clients can't pause, so the test itself is the new process.

use std::time::Duration;

use leasehold::{Semaphore, Session};
use leasehold_tests::{Server, acl, eventually};

use crate::fleet::{Client, LEASE, PATIENCE};
use crate::releases::Release;

const PAUSE: Duration = Duration::from_secs(600);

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
async fn release_waits_until_the_semaphore_is_resumed() {
    for release in Release::since("9957db0") {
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
async fn release_sets_the_limit_and_outlasts_a_pause() {
    for release in Release::since("9957db0") {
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
