//! Roles and jobs. Both use the mutex of their name.

use std::time::Duration;

use crate::fleet::{Client, Fleet, both_ways};

/// A tick whose work has begun.
pub(crate) struct Tick {
    pub(crate) token: u64,
    /// Its time in milliseconds, and `first` or `repeat`.
    pub(crate) attempt: String,
}

pub(crate) async fn next_tick(client: &mut Client) -> Tick {
    let work = client.ask("work").await;
    let (token, attempt) = work.split_once(' ').expect("a tick");
    Tick { token: token.parse().expect("a token"), attempt: attempt.into() }
}

/// Starts the job in these processes, and lets a tick come while they wait for its mutex in this order. So each of them
/// would run that tick, if it knew nothing of the others. Returns the time of the tick, and a process for looking at the
/// mutex.
pub(crate) async fn tick_comes(fleet: &Fleet, processes: &mut [&mut Client]) -> (u128, Client) {
    fleet.approach_midnight(Duration::from_secs(600)).await;
    let mut gate = fleet.a("job").await;
    gate.hold("acquire mutex").await;
    for count in 1..=processes.len() {
        processes[count - 1].run("job").await;
        let waiting: Vec<_> = processes[..count].iter().map(|process| &**process).collect();
        gate.sees_waiting("mutex", &waiting).await;
    }
    let midnight = fleet.approach_midnight(Duration::ZERO).await;
    gate.run("release").await;
    (midnight, gate)
}

async fn next_term(client: &mut Client) -> u64 {
    client.ask("work").await.parse().expect("a token")
}

#[tokio::test]
async fn role_passes_to_the_other_version() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("role").await, fleet.b("role").await);
        a.run("lead").await;
        let first = next_term(&mut a).await;
        b.run("lead").await;
        a.sees_waiting("mutex", &[&b]).await;
        assert_eq!(b.ask("leader").await, a.pid());
        fleet.set_clocks_back(Duration::from_secs(600));
        a.run("finish").await;
        assert!(next_term(&mut b).await > first);
        assert_eq!(a.ask("leader").await, b.pid());
    })
    .await;
}

#[tokio::test]
async fn deposed_leader_stops_its_work() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("role").await, fleet.b("role").await);
        a.run("lead").await;
        let first = next_term(&mut a).await;
        b.run("lead").await;
        a.sees_waiting("mutex", &[&b]).await;
        assert_eq!(b.ask("force mutex").await, "1");
        a.run("stopped").await;
        assert!(next_term(&mut b).await > first);
    })
    .await;
}

#[tokio::test]
async fn finished_tick_does_not_run_again() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("job").await, fleet.b("job").await);
        let (midnight, mut gate) = tick_comes(fleet, &mut [&mut a, &mut b]).await;
        assert_eq!(next_tick(&mut a).await.attempt, format!("{midnight} first"));
        gate.sees_waiting("mutex", &[&b]).await;
        a.run("finish").await;
        // B is next in the queue. If it began the work, it would keep the mutex.
        gate.hold("acquire mutex").await;
    })
    .await;
}

#[tokio::test]
async fn interrupted_tick_is_repeated_once() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("job").await, fleet.b("job").await);
        let (midnight, mut gate) = tick_comes(fleet, &mut [&mut a, &mut b]).await;
        let first = next_tick(&mut a).await;
        assert_eq!(b.ask("force mutex").await, "1");
        a.run("stopped").await;
        let second = next_tick(&mut b).await;
        assert_eq!(second.attempt, format!("{midnight} repeat"));
        assert!(second.token > first.token);
        gate.sees_waiting("mutex", &[&a]).await;
        b.run("finish").await;
        // A is next in the queue. If it began the work, it would keep the mutex.
        gate.hold("acquire mutex").await;
    })
    .await;
}

#[tokio::test]
async fn tick_completed_after_a_crash_is_not_repeated() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("job").await, fleet.b("job").await);
        let (midnight, mut gate) = tick_comes(fleet, &mut [&mut a, &mut b]).await;
        next_tick(&mut a).await;
        drop(a);
        assert_eq!(gate.ask("force mutex").await, "1");
        assert_eq!(next_tick(&mut b).await.attempt, format!("{midnight} repeat"));
        b.run("finish").await;
        gate.hold("acquire mutex").await;
        drop(b);

        // Two days later, the latch has expired too.
        for _ in 0..2 {
            fleet.approach_midnight(Duration::from_secs(600)).await;
            fleet.approach_midnight(Duration::ZERO).await;
        }
        let mut late = fleet.current("job").await;
        let (midnight, _gate) = tick_comes(fleet, &mut [&mut late]).await;
        assert_eq!(next_tick(&mut late).await.attempt, format!("{midnight} first"));
    })
    .await;
}
