//! Latches, with their ids, waiters and earlier generations.

use leasehold::{Latch, LatchError};

use crate::dump::Dump;
use crate::inventory::checks;
use crate::restored::{PATIENCE, Restored};

checks! {
    latch_counts_on_and_wakes_its_waiter: .., ["latch:{counted} :ids :waiters"];
    opened_latch_stays_open: .., ["latch:{opened} :ids"];
    reset_latch_can_be_armed_again: .., ["latch:{reset} :ids"];
    id_of_an_earlier_generation_counts_again: .., ["latch:{reused} :ids"];
    outcomes_of_earlier_generations_are_kept: .., ["latch:{reused} :ids"];
    only_one_arrival_opens_a_latch: "d29e679".., ["latch:{arrived} :ids"];
    empty_batch_is_open: "d29e679".., ["latch:{empty} :ids"];
}

/// Two of four counts are in, and one of them has an id.
async fn latch_counts_on_and_wakes_its_waiter(dump: &Dump) {
    let (restored, latch) = restore(dump, "counted").await;
    let mut listener = restored.listen().await;
    assert!(!latch.arm(4).await.expect("a reply"));
    assert_eq!(latch.count_down_as(b"x|\xff").await.expect("a latch"), 3, "as the first time");
    assert_eq!(latch.count().await.expect("a latch"), 2, "an id counts once");
    assert_eq!(latch.count_down_as("y").await.expect("a latch"), 1);
    assert_eq!(latch.count_down().await.expect("a latch"), 0);
    let generation = &dump.pairs("latch:{counted}")["generation"];
    assert_eq!(listener.message().await[1..], ["4", generation, "1"]);
}

async fn opened_latch_stays_open(dump: &Dump) {
    let (_restored, latch) = restore(dump, "opened").await;
    assert!(!latch.arm(1).await.expect("a reply"));
    latch.wait_within(PATIENCE).await.expect("an open latch");
}

async fn reset_latch_can_be_armed_again(dump: &Dump) {
    let (_restored, latch) = restore(dump, "reset").await;
    assert!(matches!(latch.count().await, Err(LatchError::NotArmed { .. })));
    assert!(latch.arm(5).await.expect("a reply"));
    assert_eq!(latch.count().await.expect("a latch"), 5);
}

async fn id_of_an_earlier_generation_counts_again(dump: &Dump) {
    let (_restored, latch) = restore(dump, "reused").await;
    assert_eq!(latch.count().await.expect("a latch"), 2);
    assert_eq!(latch.count_down_as("x").await.expect("a latch"), 1);
}

/// Only a waiter of an earlier generation could ask for its outcome, so this reads the list itself.
async fn outcomes_of_earlier_generations_are_kept(dump: &Dump) {
    let (restored, latch) = restore(dump, "reused").await;
    let arrival = latch.arrive("x").await.expect("a latch");
    assert_eq!(latch.count_down().await.expect("a latch"), 0);
    assert!(latch.reset().await.expect("a reply") && latch.arm(1).await.expect("a reply"));
    arrival.wait_within(PATIENCE).await.expect("its generation has opened");
    let stored = dump.pairs("latch:{reused}");
    let earlier = if dump.is_since("d29e679") { &stored["past"] } else { "" };
    let past = format!("{}=1;{earlier}", stored["generation"]);
    assert_eq!(restored.hash("latch:{reused}")["past"], past);
}

/// `y` has opened the latch, and now its work runs a second time.
async fn only_one_arrival_opens_a_latch(dump: &Dump) {
    let (_restored, latch) = restore(dump, "arrived").await;
    let arrival = latch.arrive("y").await.expect("a latch");
    assert!(!arrival.opened());
    assert!(latch.reset().await.expect("a reply") && latch.arm(1).await.expect("a reply"));
    arrival.wait_within(PATIENCE).await.expect("its generation has opened");
}

async fn empty_batch_is_open(dump: &Dump) {
    let (_restored, latch) = restore(dump, "empty").await;
    latch.wait_within(PATIENCE).await.expect("an open latch");
}

async fn restore(dump: &Dump, name: &str) -> (Restored, Latch) {
    let restored = Restored::from(dump).await;
    let latch = Latch::new(&restored.session, name).expect("a name");
    (restored, latch)
}
