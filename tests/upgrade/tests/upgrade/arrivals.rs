//! Arrivals, empty batches and long jobs, which the release 9957db0 lacks. The test itself is the process of the working
//! tree.

use std::time::Duration;

use leasehold::{Latch, LatchError, LatchOptions, Session};
use leasehold_tests::acl;

use crate::fleet::{Client, Fleet, PATIENCE, both_ways, both_ways_with};
use crate::releases::Release;

/// A process of the release, and the same latch in this one.
async fn old_and_new(fleet: &Fleet) -> (Client, Latch) {
    let url = acl::url(&fleet.server, "basic");
    let old = Client::start(&fleet.release.client, &url, "batch").await;
    let builder = Session::builder(&*url).expect("a URL").prefix("app:");
    let session = builder.connect_timeout(PATIENCE).response_timeout(PATIENCE).connect().await;
    let options = LatchOptions::default().max_wait(PATIENCE).allow_empty();
    (old, Latch::with_options(&session.expect("a session"), "batch", options).expect("options"))
}

async fn arm_again(old: &mut Client, count: u32) {
    assert_eq!(old.ask("reset").await, "true");
    assert_eq!(old.ask(&format!("arm {count}")).await, "true");
}

#[tokio::test]
#[ignore = "needs older releases"]
async fn arrivals_share_a_latch_with_9957db0() {
    let release = Release::get("9957db0");
    both_ways_with(release, async |fleet| {
        let (mut old, new) = old_and_new(fleet).await;
        assert_eq!(old.ask("arm 3").await, "true");
        let first = new.arrive("a").await.unwrap();
        assert_eq!(old.ask("count-down a").await, "2", "an id counts once");
        assert_eq!(old.ask("count-down b").await, "1");
        assert!(new.arrive("c").await.unwrap().opened());
        assert_eq!(old.ask("wait").await, "open");

        arm_again(&mut old, 2).await;
        let second = new.arrive("a").await.unwrap();
        assert_eq!(old.ask("count-down b").await, "0");
        assert!(!new.arrive("b").await.unwrap().opened());
        second.wait().await.unwrap();
        assert!(new.reset().await.unwrap() && new.arm(2).await.unwrap());

        // That release both opens this generation and replaces it, so nothing records its outcome.
        let third = new.arrive("a").await.unwrap();
        assert_eq!(old.ask("count-down b").await, "0");
        arm_again(&mut old, 1).await;
        assert_eq!(old.ask("count-down a").await, "0");
        assert!(matches!(third.wait().await, Err(LatchError::Forgotten { .. })));
        first.wait().await.unwrap();
        second.wait().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn releases_see_empty_and_prolonged_batches() {
    both_ways(async |fleet| {
        let (mut old, new) = old_and_new(fleet).await;
        assert!(new.arm(0).await.unwrap());
        assert_eq!(old.ask("wait").await, "open");
        assert_eq!(old.ask("count-down a").await, "0");
        arm_again(&mut old, 2).await;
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
