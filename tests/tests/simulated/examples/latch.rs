//! A fan-in, its final step and a barrier.

use std::cell::Cell;
use std::time::Duration;

use leasehold::{Latch, LatchError, Session};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{
    CROWD, FINISHED, Fleet, OUTAGE, WRONG_PASSWORD, assert_published, at_once, fail_over,
    with_fleet, with_replica, work,
};

/// Every process begins with this. Each run needs its own name, such as "2024-05-17T09".
async fn join(session: &Session, run: &str, shards: u32) -> Result<Latch, LatchError> {
    let latch = Latch::new(session, format!("import:{run}"))?;
    repeat(|| latch.arm(shards)).await?; // only the first call has an effect
    Ok(latch)
}

/// A worker counts its finished shard. Each shard counts once.
async fn count(latch: &Latch, shard: &str) -> Result<u64, LatchError> {
    repeat(|| latch.count_down_as(shard)).await
}

/// Repeats a call during an outage.
async fn repeat<T, F: Future<Output = Result<T, LatchError>>>(call: impl Fn() -> F) -> F::Output {
    let deadline = Instant::now() + Duration::from_secs(300);
    loop {
        match call().await {
            Err(LatchError::Backend { source, .. } | LatchError::Unknown { source, .. })
                if source.is_retryable() && Instant::now() < deadline => {}
            result => return result,
        }
        sleep(Duration::from_secs(1)).await;
    }
}

async fn report(latch: &Latch) -> Result<(), LatchError> {
    latch.wait_within(Duration::from_secs(1800)).await?; // keeps waiting during an outage
    println!("all shards are imported");
    Ok(())
}

async fn finish(batch: &Latch, shard: &str) -> Result<(), LatchError> {
    let deadline = Instant::now() + Duration::from_secs(300);
    let arrival = loop {
        match batch.arrive(shard).await {
            Err(LatchError::Backend { source, .. } | LatchError::Unknown { source, .. })
                if source.is_retryable() && Instant::now() < deadline => {}
            arrival => break arrival?,
        }
        sleep(Duration::from_secs(1)).await;
    };
    if arrival.opened() {
        publish().await;
    }
    Ok(())
}

async fn meet(barriers: &[Latch; 2], round: usize, member: &str) -> Result<(), LatchError> {
    let barrier = &barriers[round % 2];
    let arrival = barrier.arrive(member).await?;
    if arrival.opened() {
        barrier.reset().await?;
        barrier.arm(4).await?;
    }
    arrival.wait().await
}

async fn publish() {
    work(MS).await;
}

#[test]
fn documentation_shows_the_tested_code() {
    let source = include_str!("latch.rs");
    assert_published("leasehold-latch/src/latch.rs", "fn report", source);
    assert_published("leasehold-latch/README.md", "fn report", source);
    assert_published("leasehold-latch/src/arrival.rs", "fn finish", source);
    assert_published("leasehold-latch/src/arrival.rs", "fn meet", source);
}

#[test]
fn each_run_reports_after_its_own_shards() {
    with_fleet(async |fleet| {
        for (run, outage) in [("first", Duration::ZERO), ("second", OUTAGE), ("third", 2 * OUTAGE)]
        {
            let workers = at_once(CROWD, async |shard| {
                let latch = join(fleet.session(shard), run, 100).await.unwrap();
                work(2 * SECOND).await;
                count(&latch, &shard.to_string()).await.unwrap();
            });
            let reporter = async {
                report(&join(fleet.session(0), run, 100).await.unwrap()).await.unwrap();
                assert_eq!(FINISHED.take(), CROWD, "{run}");
            };
            tokio::join!(workers, reporter, async {
                sleep(SECOND).await;
                fleet.servers[0].restart(outage);
            });
        }
    });
}

#[test]
fn run_begins_during_an_outage() {
    with_fleet(async |fleet| {
        fleet.servers[0].restart(OUTAGE);
        at_once(CROWD, async |shard| {
            let latch = join(fleet.session(shard), "late", 100).await.unwrap();
            work(SECOND).await;
            count(&latch, &shard.to_string()).await.unwrap();
            report(&latch).await.unwrap();
            assert_eq!(FINISHED.get(), CROWD);
        })
        .await;
    });
}

/// The outages begin before, during and after the calls, so some of them lose a count's reply.
#[test]
fn final_step_runs_once_through_an_outage() {
    with_fleet(async |fleet| {
        for run in 0..12 {
            let batch = join(fleet.session(0), &run.to_string(), 100).await.unwrap();
            let workers = at_once(CROWD, async |it| finish(&batch, &it.to_string()).await.unwrap());
            tokio::join!(workers, fleet.outage_after(run * MS));
            count(&batch, "99").await.unwrap();
            finish(&batch, "99").await.unwrap();
            assert_eq!(FINISHED.take(), 1, "run {run}");
        }
    });
}

#[test]
fn retries_end_at_a_mistake_or_the_deadline() {
    with_fleet(async |fleet| {
        let latch = Latch::new(fleet.session(0), "never armed").unwrap();
        let both = async || {
            let (counted, finished) = tokio::join!(count(&latch, "a"), finish(&latch, "a"));
            [counted.unwrap_err(), finished.unwrap_err()]
        };
        let start = Instant::now();
        assert!(both().await.iter().all(|it| matches!(it, LatchError::NotArmed { .. })));
        assert!(start.elapsed() < SECOND);
        fleet.servers[0].restart(HOUR);
        assert!(both().await.iter().all(|it| matches!(it, LatchError::Backend { .. })));
        assert!(start.elapsed().abs_diff(5 * MINUTE) < 5 * SECOND);
    });
}

#[test]
fn wrong_password_is_not_retried() {
    with_fleet(async |fleet| {
        let (latch, start) = (join(fleet.session(0), "run", 2).await.unwrap(), Instant::now());
        fleet.servers[0].answer_scripts(Some(WRONG_PASSWORD));
        let (counted, finished) = tokio::join!(count(&latch, "a"), finish(&latch, "b"));
        assert!(counted.is_err() && finished.is_err() && start.elapsed() < 5 * SECOND);
    });
}

#[test]
fn retries_outlast_every_refusal_of_a_failover() {
    with_fleet(async |fleet| {
        for code in ["READONLY", "LOADING", "MASTERDOWN", "NOREPLICAS", "CLUSTERDOWN", "TRYAGAIN"] {
            let latch = join(fleet.session(0), code, 2).await.unwrap();
            fleet.servers[0].answer_scripts(Some(&format!("-{code} not now")));
            let (counted, finished, ()) =
                tokio::join!(count(&latch, "a"), finish(&latch, "b"), async {
                    sleep(2 * OUTAGE).await;
                    fleet.servers[0].answer_scripts(None);
                });
            assert!(counted.is_ok() && finished.is_ok(), "{counted:?}, {finished:?}");
        }
    });
}

#[test]
fn count_outlasts_a_failover() {
    with_replica(async |group, session| {
        let latch = join(session, "run", 2).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(tokio::join!(biased; fail_over(group), count(&latch, "a")).1.unwrap(), 1);
    });
}

/// Four members meet ten times. Returns how many of them get through.
async fn run_barrier(fleet: &Fleet, names: [&str; 2]) -> usize {
    let rounds = [const { Cell::new(0) }; 4];
    let through = Cell::new(0);
    for name in names {
        Latch::new(fleet.session(0), name).unwrap().arm(4).await.unwrap();
    }
    at_once(4, async |member| {
        let barriers = names.map(|it| Latch::new(fleet.session(member), it).unwrap());
        for round in 1..=10 {
            sleep([MS, 10 * MS, 100 * MS, SECOND][member]).await;
            rounds[member].set(round);
            if meet(&barriers, round, &member.to_string()).await.is_err() {
                return;
            }
            assert!(rounds.iter().all(|it| it.get() >= round), "passed early");
        }
        through.set(through.get() + 1);
    })
    .await;
    through.get()
}

#[test]
fn broken_barrier_starts_again_under_new_names() {
    with_fleet(async |fleet| {
        assert_eq!(run_barrier(fleet, ["a", "b"]).await, 4);
        let broken = tokio::join!(run_barrier(fleet, ["a", "b"]), fleet.outage_after(2500 * MS));
        assert_eq!(broken.0, 0);
        assert_eq!(run_barrier(fleet, ["c", "d"]).await, 4);
    });
}

/// The server needs three response timeouts for these counts.
#[test]
fn large_batch_is_counted_by_any_number_of_tasks() {
    for tasks in [3000, 200] {
        with_fleet(async move |fleet| {
            let latch = join(fleet.session(0), "large", 3000).await.unwrap();
            fleet.servers[0].set_cost(2 * MS);
            let failures = Cell::new(0);
            at_once(tasks, async |first| {
                for shard in (first..3000).step_by(tasks) {
                    let counted = latch.count_down_as(shard.to_string()).await;
                    failures.set(failures.get() + usize::from(counted.is_err()));
                }
            })
            .await;
            assert_eq!(failures.get(), 0, "with {tasks} tasks");
        });
    }
}
