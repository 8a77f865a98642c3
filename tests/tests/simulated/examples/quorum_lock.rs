//! A job that one of several machines runs.

use std::time::Duration;

use futures_util::FutureExt;
use leasehold::{AcquireError, LockOptions, QuorumLock, QuorumOptions, Session};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::sleep;

use super::{CROWD, FINISHED, assert_published, at_once, with_fleet, work};

type Error = Box<dyn std::error::Error>;

/// Call it once in each process. Lazy sessions let the process start while a server is down.
fn connect() -> Result<Vec<Session>, Error> {
    let urls = ["redis://lock-1/", "redis://lock-2/", "redis://lock-3/"];
    urls.into_iter().map(|url| Ok(Session::builder(url)?.connect_lazy()?)).collect()
}

async fn nightly(sessions: &[Session]) -> Result<(), Error> {
    let each = LockOptions::default().hold_at_least(Duration::from_secs(120));
    // The default of 50 ms is too short for distant servers or a busy machine.
    let options = QuorumOptions::default().each(each).node_timeout(Duration::from_millis(250));
    let lock = QuorumLock::with_options(sessions, "nightly", options)?;
    let guard = match lock.acquire_within(Duration::from_secs(20)).await {
        Err(AcquireError::TimedOut { .. }) => return Ok(()), // another machine has the job
        acquired => acquired?,
    };
    guard.while_held(clean_up()).await?;
    Ok(())
}

async fn clean_up() {
    work(2 * SECOND).await;
}

#[test]
fn documentation_shows_the_tested_code() {
    let source = include_str!("quorum_lock.rs");
    assert_published("leasehold-multi-lock/src/quorum.rs", "fn nightly", source);
}

fn three_machines() -> [Vec<Session>; 3] {
    [(); 3].map(|()| connect().unwrap())
}

/// Starts the job in all callers at once, and in one that is a minute late. Returns when the lock is free again.
async fn assert_runs_once(machines: &[Vec<Session>; 3], callers: usize) {
    tokio::join!(at_once(callers, async |it| nightly(&machines[it % 3]).await.unwrap()), async {
        sleep(MINUTE).await;
        nightly(&machines[0]).await.unwrap();
    });
    assert_eq!(FINISHED.take(), 1);
    sleep(MINUTE).await;
}

#[test]
fn job_starts_while_a_server_is_down() {
    with_fleet(async |fleet| {
        fleet.servers[2].restart(HOUR);
        let machines = three_machines();
        for callers in [3, CROWD] {
            assert_runs_once(&machines, callers).await;
        }
    });
}

#[test]
fn job_runs_once_through_an_outage() {
    with_fleet(async |fleet| {
        let machines = three_machines();
        for delay in [Duration::ZERO, SECOND] {
            tokio::join!(fleet.outage_after(delay), assert_runs_once(&machines, 3));
        }
    });
}

#[test]
fn job_runs_with_a_slow_majority() {
    with_fleet(async |fleet| {
        let machines = three_machines();
        fleet.servers[1..].iter().for_each(|it| it.set_cost(60 * MS));
        for callers in [1, 3] {
            assert_runs_once(&machines, callers).await;
        }
    });
}

#[test]
fn job_runs_once_although_the_vote_splits() {
    with_fleet(async |fleet| {
        let mut machines = Vec::new();
        let mut locks = Vec::new();
        // Each machine is near one server.
        for zone in 0..3 {
            let known = fleet.servers.each_ref().map(|it| it.connections());
            machines.push(connect().unwrap());
            locks.push(QuorumLock::new(&machines[zone], "tried").unwrap());
            locks[zone].acquire().await.unwrap().release().await.unwrap();
            sleep(SECOND).await;
            for far in [(zone + 1) % 3, (zone + 2) % 3] {
                let server = &fleet.servers[far];
                for id in server.connections().into_iter().filter(|it| !known[far].contains(it)) {
                    server.delay(id, 5 * MS);
                }
            }
        }
        at_once(3, async |it| assert!(locks[it].try_acquire().await.unwrap().is_none())).await;
        let machines = machines.try_into().unwrap();
        for callers in [3, 3, 9] {
            assert_runs_once(&machines, callers).await;
        }
    });
}

#[test]
fn distant_server_costs_more_than_a_dead_one() {
    with_fleet(async |fleet| {
        let locks = three_machines().map(|it| QuorumLock::new(&it, "busy").unwrap());
        let call = |it: usize| {
            let lock = locks[it % 3].clone();
            async move {
                let Ok(guard) = lock.acquire().await else { return false };
                sleep(10 * MS).await;
                guard.release().await.is_ok()
            }
            .boxed()
        };
        let near = fleet.arrivals(100, 33 * MS, &call).await;
        let third = &fleet.servers[2];
        third.connections().into_iter().for_each(|id| third.delay(id, 20 * MS));
        let distant = fleet.arrivals(100, 33 * MS, &call).await;
        third.restart(HOUR);
        let dead = fleet.arrivals(100, 33 * MS, &call).await;
        assert!(near == 100 && distant < dead, "{near}, {distant}, {dead}");
    });
}
