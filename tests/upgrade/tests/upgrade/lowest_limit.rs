//! The notes of a lowest limit. A version that could not read them would take the limit for one of
//! unknown origin, which it never raises.

use leasehold_tests::eventually;
use leasehold_tests::scene::inboxes;

use crate::fleet::{Client, Fleet, PATIENCE, both_ways};

/// Asks for a permit twice, two minutes apart, which is enough for the number of an ended process to expire. Returns the
/// usage.
async fn later_usage(fleet: &Fleet, client: &mut Client) -> String {
    for _ in 0..2 {
        fleet.pass_minutes(2).await;
        // By its own clock, a session states its number once in 5 s.
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        let answer = client.ask("try permit").await;
        if answer != "busy" {
            assert!(answer.starts_with("held "), "{answer}");
            client.run("release").await;
        }
    }
    client.ask("usage").await
}

#[tokio::test]
async fn lowest_number_of_both_versions_applies() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("permit").await, fleet.b("permit").await);
        a.run("lowest 5").await;
        a.hold("acquire permit").await;
        assert_eq!(b.ask("usage").await, "1 of 5");
        b.run("lowest 2").await;
        b.hold("acquire permit").await;
        assert_eq!(a.ask("try permit").await, "busy");
        assert_eq!(later_usage(fleet, &mut a).await, "2 of 2", "B is idle, but connected");

        b.send("acquire permit");
        a.sees_waiting("permit", &[&b]).await;
        a.run("release").await;
        b.granted().await;
        assert_eq!(a.ask("try permit").await, "busy");

        drop(b);
        eventually(PATIENCE, "B is gone", async || inboxes(&fleet.server).await == 1).await;
        assert_eq!(later_usage(fleet, &mut a).await, "2 of 5");
    })
    .await;
}

#[tokio::test]
async fn set_limit_wins_until_the_other_version_resets() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("permit").await, fleet.b("permit").await);
        a.run("lowest 3").await;
        a.hold("acquire permit").await;
        a.run("set-limit 6").await;
        b.run("lowest 4").await;
        assert_eq!(later_usage(fleet, &mut b).await, "1 of 6");
        b.run("reset-limit").await;
        assert_eq!(b.ask("usage").await, "1 of 3", "the number of A");
        assert_eq!(later_usage(fleet, &mut a).await, "1 of 3");
    })
    .await;
}

/// The last release's first use without the option stores a limit of 2, which only the notes remember while it is lowered.
#[tokio::test]
async fn upper_bound_survives_in_a_snapshot() {
    both_ways(async |fleet| {
        fleet.released("permit").await.hold("acquire permit").await;
        let mut a = fleet.a("permit").await;
        a.run("lowest 1").await;
        assert_eq!(later_usage(fleet, &mut a).await, "1 of 1");
        drop(a);
        fleet.restart_from_snapshot().await;

        let mut b = fleet.b("permit").await;
        b.run("lowest 5").await;
        assert_eq!(b.ask("try permit").await, "busy");
        assert_eq!(later_usage(fleet, &mut b).await, "1 of 2");
    })
    .await;
}

/// The upgrade step for a semaphore that the last release has used without the option.
#[tokio::test]
async fn limit_of_the_last_release_rises_after_a_reset() {
    both_ways(async |fleet| {
        let mut old = fleet.released("permit").await;
        old.hold("acquire permit").await;
        let mut new = fleet.current("permit").await;
        new.run("lowest 5").await;
        assert_eq!(later_usage(fleet, &mut new).await, "1 of 2");
        new.run("reset-limit").await;
        assert_eq!(old.ask("usage").await, "1 of 5");
    })
    .await;
}
