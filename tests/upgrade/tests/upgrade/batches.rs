//! Empty batches and long jobs. The client has no commands for them, so the test itself is the process of the working tree.

use std::time::Duration;

use leasehold::{Latch, LatchOptions, Session};
use leasehold_tests::acl;

use crate::fleet::{Client, Fleet, PATIENCE, both_ways};
use crate::releases::Release;

/// A process of the release, and the same latch in this one.
async fn old_and_new(fleet: &Fleet) -> (Client, Latch) {
    let url = acl::url(&fleet.server, "basic");
    let old = Client::start(&Release::last().client, &url, "batch").await;
    let builder = Session::builder(&*url).expect("a URL").prefix("app:");
    let session = builder.connect_timeout(PATIENCE).response_timeout(PATIENCE).connect().await;
    let options = LatchOptions::default().max_wait(PATIENCE).allow_empty();
    (old, Latch::with_options(&session.expect("a session"), "batch", options).expect("options"))
}

#[tokio::test]
async fn releases_see_empty_and_prolonged_batches() {
    both_ways(async |fleet| {
        let (mut old, new) = old_and_new(fleet).await;
        assert!(new.arm(0).await.unwrap());
        assert_eq!(old.ask("wait").await, "open");
        assert_eq!(old.ask("count-down a").await, "0");
        assert_eq!(old.ask("reset").await, "true");
        assert_eq!(old.ask("arm 2").await, "true");
        assert_eq!(old.ask("count-down a").await, "1");
        for _ in 0..3 {
            fleet.server.clock().forward(Duration::from_secs(40 * 60));
            new.keep_alive().await.unwrap();
        }
        assert_eq!(old.ask("count-down a").await, "1");
        assert_eq!(old.ask("count-down b").await, "0");
    })
    .await;
}
