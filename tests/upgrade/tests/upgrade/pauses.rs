//! A semaphore's pause.

use crate::fleet::both_ways;

#[tokio::test]
async fn versions_share_a_pause_across_a_restart() {
    both_ways(async |fleet| {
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
