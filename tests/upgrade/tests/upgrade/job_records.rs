//! The record of a job. Each test needs something that the latches of the ticks don't show.

use std::time::Duration;

use leasehold::redis;
use leasehold_tests::{FaultProxy, eventually};

use crate::fleet::{Client, Fleet, PATIENCE, both_ways};
use crate::roles::{next_tick, tick_comes};

/// Checks that both processes read the same last run, and that it has this tick, these attempts and this outcome.
async fn assert_last_run(processes: [&mut Client; 2], expected: &str) {
    let run = processes[0].ask("last-run").await;
    assert!(run.starts_with(&format!("{expected} ")), "{run} is not {expected}");
    assert_eq!(processes[1].ask("last-run").await, run);
}

/// Waits until a field of the record has this time.
async fn record_has(fleet: &Fleet, field: &str, time: u128) {
    let has = async || {
        let keys = fleet.server.keys().await;
        let Some(key) = keys.iter().find(|key| key.starts_with(b"app:lh1:job:")) else {
            return false;
        };
        let mut connection = fleet.server.connection().await;
        let stored = redis::cmd("HGET").arg(key).arg(field).query_async(&mut connection).await;
        stored.ok() == Some(Some(time.to_string()))
    };
    eventually(PATIENCE, &format!("{field} is {time}"), has).await;
}

#[tokio::test]
async fn attempts_of_both_versions_add_up_to_ten() {
    both_ways(async |fleet| {
        let (mut runs, mut waits) = (fleet.a("job").await, fleet.b("job").await);
        let (midnight, mut gate) = tick_comes(fleet, &mut [&mut runs, &mut waits]).await;
        for attempt in 1..=10 {
            next_tick(&mut runs).await;
            gate.sees_waiting("mutex", &[&waits]).await;
            let expected = format!("{midnight} {attempt} Unfinished");
            assert_last_run([&mut runs, &mut waits], &expected).await;
            assert_eq!(gate.ask("force mutex").await, "1");
            runs.run("stopped").await;
            (runs, waits) = (waits, runs);
        }
        // If the next process began the work, it would keep the mutex.
        gate.hold("acquire mutex").await;
        assert_last_run([&mut runs, &mut waits], &format!("{midnight} 10 Abandoned")).await;
    })
    .await;
}

#[tokio::test]
async fn last_run_outlasts_its_latch_in_a_snapshot() {
    both_ways(async |fleet| {
        let mut a = fleet.a("job").await;
        let (midnight, mut gate) = tick_comes(fleet, &mut [&mut a]).await;
        next_tick(&mut a).await;
        a.run("finish").await;
        gate.hold("acquire mutex").await;
        let completed = a.ask("last-run").await;
        assert!(completed.starts_with(&format!("{midnight} 1 Completed ")), "{completed}");
        drop((a, gate));
        fleet.restart_from_snapshot().await;
        fleet.pass_minutes(2 * 24 * 60).await;

        let (mut a, mut b) = (fleet.a("job").await, fleet.b("job").await);
        assert_eq!(b.ask("last-run").await, completed);
        let (midnight, mut gate) = tick_comes(fleet, &mut [&mut b, &mut a]).await;
        assert_eq!(next_tick(&mut b).await.attempt, format!("{midnight} first"));
        b.run("finish").await;
        // A is next in the queue. If it began the work, it would keep the mutex.
        gate.hold("acquire mutex").await;
        assert_last_run([&mut a, &mut b], &format!("{midnight} 1 Completed")).await;
    })
    .await;
}

/// B sees the tick come, but ends before its turn. A starts after the tick, so only the record tells it to run that.
#[tokio::test]
async fn due_tick_is_run_by_the_other_version() {
    both_ways(async |fleet| {
        let proxy = FaultProxy::to(&fleet.server);
        let (mut a, mut b) = (fleet.a("job").await, fleet.b_through(&proxy, "job").await);
        let midnight = fleet.approach_midnight(Duration::from_secs(600)).await;
        a.hold("acquire mutex").await;
        b.run("job").await;
        record_has(fleet, "next", midnight).await;
        fleet.pass_minutes(20).await;
        // A process reads the server's clock when it has connected again.
        proxy.cut();
        record_has(fleet, "due", midnight).await;
        drop((b, proxy));
        // The hold of A and the place of B in the queue expire.
        fleet.pass_minutes(120).await;

        a.run("job").await;
        assert_eq!(next_tick(&mut a).await.attempt, format!("{midnight} first"));
    })
    .await;
}

/// Only the record shows that the job was deployed before the tick.
#[tokio::test]
async fn missed_tick_is_caught_up_by_the_other_version() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("job").await, fleet.b("job").await);
        let midnight = fleet.approach_midnight(Duration::from_secs(7200)).await;
        a.run("job").await;
        record_has(fleet, "next", midnight).await;
        drop(a);
        // Whatever A has held expires.
        fleet.pass_minutes(130).await;

        b.run("catch-up").await;
        b.run("job").await;
        assert_eq!(next_tick(&mut b).await.attempt, format!("{midnight} first"));
    })
    .await;
}
