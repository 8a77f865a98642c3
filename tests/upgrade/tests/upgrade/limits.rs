//! Semaphores whose limit a deployment changes, beside the release 9957db0, which keeps no notes on a limit. Its client
//! can't ask for a lowest limit, so the test itself is the new process.

use std::time::Duration;

use leasehold::{Semaphore, Session};
use leasehold_tests::{Server, acl};

use crate::fleet::{Client, PATIENCE};
use crate::releases::Release;

/// A server with the rights of 9957db0, a process of that release with a limit of 2, and a new session.
async fn start() -> (Server, Client, Session) {
    let release = Release::get("9957db0");
    let server = Server::builder().clock_shim().start();
    acl::user_with(&server, "app", &release.rule.join(" ")).await;
    let old = Client::start(&release.client, &acl::url(&server, "app"), "vendor").await;
    let builder = Session::builder(acl::url(&server, "app")).expect("a URL").prefix("app:");
    let builder = builder.connect_timeout(PATIENCE).response_timeout(PATIENCE);
    (server, old, builder.connect().await.expect("a session"))
}

/// Uses the semaphore with this number, and returns the limit in force.
async fn limit_with(session: &Session, number: u32) -> u32 {
    let semaphore = Semaphore::new(session, "vendor", number).expect("legal").with_lowest_limit();
    if let Some(permit) = semaphore.try_acquire().await.expect("an answer") {
        permit.release().await.expect("still held");
    }
    semaphore.usage().await.expect("an answer").limit
}

/// The same after the session's earlier number has ended.
async fn later_limit_with(server: &Server, session: &Session, number: u32) -> u32 {
    limit_with(session, number).await;
    server.clock().forward(Duration::from_secs(90));
    limit_with(session, number).await
}

#[tokio::test]
#[ignore = "needs older releases"]
async fn limit_of_the_release_is_lowered_but_not_raised() {
    let (server, mut old, session) = start().await;
    old.hold("acquire permit").await;
    assert_eq!(later_limit_with(&server, &session, 5).await, 2);
    assert_eq!(limit_with(&session, 1).await, 1);
    assert_eq!(old.ask("try permit").await, "busy");
    old.run("release").await;
    old.hold("acquire permit").await;
    assert_eq!(later_limit_with(&server, &session, 5).await, 2);

    Semaphore::new(&session, "vendor", 9).unwrap().reset_limit().await.unwrap();
    old.hold("try permits").await;
    assert_eq!(old.ask("usage").await, "3 of 5");
    assert_eq!(acl::refused(&server, "app").await, [""; 0]);
}

#[tokio::test]
#[ignore = "needs older releases"]
async fn limit_set_by_the_release_has_no_known_origin() {
    let (server, mut old, session) = start().await;
    assert_eq!(limit_with(&session, 3).await, 3);
    old.run("set-limit 3").await;
    assert_eq!(later_limit_with(&server, &session, 5).await, 3, "although the number was the same");

    Semaphore::new(&session, "vendor", 9).unwrap().set_limit(8).await.unwrap();
    assert_eq!(limit_with(&session, 5).await, 8);
    assert_eq!(old.ask("usage").await, "0 of 8");
    old.run("set-limit 7").await;
    assert_eq!(limit_with(&session, 5).await, 5);
    assert_eq!(later_limit_with(&server, &session, 9).await, 7);
    assert_eq!(acl::refused(&server, "app").await, [""; 0]);
}
