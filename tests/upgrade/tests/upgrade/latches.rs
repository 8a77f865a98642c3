//! Latches.

use leasehold_tests::{FaultProxy, Pick, eventually};

use crate::fleet::{Fleet, PATIENCE, both_ways};

/// Waits until a session waits for the latch.
async fn has_a_waiter(fleet: &Fleet) {
    let waits = async || fleet.server.keys().await.iter().any(|key| key.ends_with(b":waiters"));
    eventually(PATIENCE, "it waits", waits).await;
}

#[tokio::test]
async fn counts_of_both_versions_add_up() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("latch").await, fleet.b("latch").await);
        assert_eq!(a.ask("arm 3").await, "true");
        assert_eq!(b.ask("arm 3").await, "false");
        assert_eq!(a.ask("count-down x").await, "2");
        assert_eq!(b.ask("count-down x").await, "2", "an id counts once");
        assert_eq!(b.ask("count-down y").await, "1");
        assert_eq!(a.ask("count").await, "1");
        assert_eq!(a.ask("count-down z").await, "0");
        assert_eq!(b.ask("wait").await, "open");
    })
    .await;
}

/// The waiter gets no more replies, so only a message can wake it.
#[tokio::test]
async fn opening_wakes_a_waiter_by_message() {
    both_ways(async |fleet| {
        let proxy = FaultProxy::to(&fleet.server);
        let (mut a, mut b) = (fleet.a("latch").await, fleet.b_through(&proxy, "latch").await);
        assert_eq!(a.ask("arm 1").await, "true");
        b.send("wait");
        has_a_waiter(fleet).await;
        fleet.waiter_has_checked().await;
        proxy.drop_replies(Pick::any().containing("EVAL"));
        assert_eq!(a.ask("count-down x").await, "0");
        assert_eq!(b.answer().await, "open");
    })
    .await;
}

#[tokio::test]
async fn reset_ends_a_wait() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("latch").await, fleet.b("latch").await);
        assert_eq!(b.ask("arm 1").await, "true");
        b.send("wait");
        has_a_waiter(fleet).await;
        assert_eq!(a.ask("reset").await, "true");
        let answer = b.answer().await;
        assert!(answer.starts_with("error: ") && answer.contains("reset"), "{answer}");
        assert_eq!(b.ask("arm 2").await, "true");
        assert_eq!(a.ask("count").await, "2");
    })
    .await;
}
