//! The marker of a quarantine. The quarantine of the clients lasts for an hour.

use leasehold_tests::acl;

use crate::fleet::{Client, Fleet, both_ways, rival};
use crate::locks::{QUEUED, check_turns};

pub(crate) async fn with_quarantine(fleet: &Fleet, mut client: Client) -> Client {
    for user in ["basic", "full"] {
        acl::change(&fleet.server, user, "+info").await;
    }
    client.run("quarantine 1").await;
    client
}

/// A process of A and one of B, both with a quarantine.
async fn pair(fleet: &Fleet, kind: &str) -> (Client, Client) {
    let a = with_quarantine(fleet, fleet.a(kind).await).await;
    (a, with_quarantine(fleet, fleet.b(kind).await).await)
}

/// Lets the quarantine of a new server begin and end.
async fn sit_out_first_quarantine(fleet: &Fleet) {
    let mut a = with_quarantine(fleet, fleet.a("permit").await).await;
    assert_eq!(a.ask("quarantine-left").await, "60");
    fleet.pass_minutes(60).await;
}

/// A version that did not recognise the marker would write a new one, and so begin another hour.
#[tokio::test]
async fn versions_share_one_quarantine() {
    both_ways(async |fleet| {
        let mut a = with_quarantine(fleet, fleet.a("permit").await).await;
        assert_eq!(a.ask("quarantine-left").await, "60");
        fleet.pass_minutes(40).await;
        let mut b = with_quarantine(fleet, fleet.b("permit").await).await;
        assert_eq!(b.ask("quarantine-left").await, "20");
        assert_eq!(a.ask("quarantine-left").await, "20");
        fleet.pass_minutes(20).await;
        assert_eq!(b.ask("quarantine-left").await, "0");
        assert_eq!(a.ask("quarantine-left").await, "0");
    })
    .await;
}

/// Each version writes the marker of the same history, and then leaves that of the other one as it is.
#[tokio::test]
async fn versions_write_the_same_marker() {
    both_ways(async |fleet| {
        let mut connection = fleet.server.connection().await;
        let mut marker = async || -> [String; 4] {
            let fields = ["app:lh1:quarantine", "since", "history", "servers", "lease"];
            redis::cmd("HMGET").arg(&fields).query_async(&mut connection).await.unwrap()
        };
        let mut a = with_quarantine(fleet, fleet.a("permit").await).await;
        let of_a = marker().await;
        fleet.server.flushall().await;
        let _b = with_quarantine(fleet, fleet.b("permit").await).await;
        let of_b = marker().await;
        assert_eq!(of_a[1..], of_b[1..]);
        let [first, second] = [&of_a, &of_b].map(|it| it[0].parse::<u64>().unwrap());
        assert!((first + 1..first + 60_000_000).contains(&second), "{first} {second}");
        assert_eq!(a.ask("quarantine-left").await, "60");
        assert_eq!(marker().await, of_b);
    })
    .await;
}

#[tokio::test]
async fn versions_take_turns_after_a_quarantine() {
    both_ways(async |fleet| {
        sit_out_first_quarantine(fleet).await;
        for kind in QUEUED {
            let (mut a, mut b) = pair(fleet, kind).await;
            a.hold(&format!("acquire {kind}")).await;
            assert_eq!(b.ask(&format!("try {}", rival(kind))).await, "busy");
            b.send(&format!("acquire {}", rival(kind)));
            a.sees_waiting(kind, &[&b]).await;
            a.run("release").await;
            b.granted().await;
            assert_eq!(a.ask(&format!("try {kind}")).await, "busy");
            b.run("release").await;
        }
        let (mut a, mut b) = pair(fleet, "mutex").await;
        let file = tempfile::NamedTempFile::new().unwrap();
        let contend = format!("contend mutex {}", file.path().display());
        b.send(&contend);
        a.run(&contend).await;
        assert_eq!(b.answer().await, "ok");
        check_turns("mutex", file.path());
    })
    .await;
}

#[tokio::test]
async fn forgotten_hold_keeps_the_other_version_out() {
    both_ways(async |fleet| {
        sit_out_first_quarantine(fleet).await;
        let (mut a, mut b) = pair(fleet, "permits").await;
        a.hold("acquire permits").await;
        fleet.server.flushall().await;
        assert_eq!(b.ask("quarantine-left").await, "60");
        fleet.pass_minutes(59).await;
        assert_eq!(b.ask("quarantine-left").await, "1");
        assert_eq!(a.ask("quarantine-left").await, "1");
    })
    .await;
}

/// The marker in the snapshot is old enough, but it has the history from before the restart.
#[tokio::test]
async fn marker_in_a_snapshot_lets_nobody_in() {
    both_ways(async |fleet| {
        sit_out_first_quarantine(fleet).await;
        fleet.restart_from_snapshot().await;
        let mut b = with_quarantine(fleet, fleet.b("permit").await).await;
        assert_eq!(b.ask("quarantine-left").await, "60");
    })
    .await;
}

#[tokio::test]
async fn numbers_of_the_other_version_are_binding() {
    both_ways(async |fleet| {
        sit_out_first_quarantine(fleet).await;
        acl::change(&fleet.server, "basic", "+wait").await;
        let refusal = fleet.b("mutex").await.ask("quarantine 3").await;
        assert!(refusal.contains("declared 1 servers and a lease of 3600s"), "{refusal}");
    })
    .await;
}
