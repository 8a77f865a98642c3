//! The recipes for many periodic jobs in the guide's `fleets.md`.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use leasehold_leader::{Job, Role, Schedule, Session, Tick};
use leasehold_queue::{JobQueue, PushError, QueueOptions};
use leasehold_tests::scenarios::{Client, Rig};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::sleep;

use super::{Error, assert_is_tested, code_blocks};
use crate::client::spawn;
use crate::jobs::{after_the_hour, play};

async fn schedule<F: Future<Output = ()>>(
    session: &Session,
    names: &[String],
    work: impl Fn(String, Tick) -> F,
) -> Result<(), Error> {
    let mut jobs = Vec::new();
    for name in names {
        let job = Job::new(session, name.as_str(), Schedule::every(Duration::from_secs(3600)))?;
        jobs.push((name, job.catch_up(Duration::from_secs(600))?));
    }
    let run_all =
        |_| join_all(jobs.iter().map(|(name, job)| job.run(|tick| work(name.to_string(), tick))));
    Role::new(session, "scheduler")?.run(run_all).await?;
    Ok(())
}

#[expect(clippy::wildcard_enum_match_arm, reason = "this is the text of the guide")]
async fn fill(queue: &JobQueue, tenants: &[String], tick: Tick) {
    let id = tick.time().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().to_string();
    for tenant in tenants {
        while let Err(error) = queue.push_once(tenant, &id, "").await {
            eprintln!("{tenant}: {error}");
            match error {
                PushError::Backend { source, .. }
                | PushError::Unknown { source: Some(source), .. }
                    if source.is_retryable() => {}
                _ => break, // a full key must not hold up the others
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

#[test]
fn guide_shows_the_tested_code() {
    let blocks =
        code_blocks(include_str!("../../../../crates/leasehold/src/guide/fleets.md"), "rust");
    assert_eq!(blocks.len(), 2);
    blocks.iter().for_each(|block| assert_is_tested(block, include_str!("fleets.rs")));
}

fn names() -> Vec<String> {
    (10..30).map(|number| number.to_string()).collect()
}

/// Sets the clock to two minutes before the hour, which saves an hour of standing by.
fn approach_the_hour(rig: &Rig) {
    let server = rig.simulation().1;
    let hour = Duration::from_secs((server.time() + 2 * MINUTE).as_secs().next_multiple_of(3600));
    server.set_time(hour - 2 * MINUTE);
}

#[test]
fn scheduler_misses_no_tick_during_a_takeover() {
    play(async |rig| {
        approach_the_hour(rig);
        let runs = Arc::new(Mutex::new(Vec::new()));
        let mut clients = Vec::new();
        for _ in 0..3 {
            let (client, runs) = (rig.client().await, runs.clone());
            let session = client.session().clone();
            let work = move |name, _| {
                runs.lock().unwrap().push(name);
                ready(())
            };
            drop(spawn(&client, async move { schedule(&session, &names(), work).await }));
            clients.push(client);
            sleep(SECOND).await;
        }
        let assert_each_ran_once = || {
            let mut runs = std::mem::take(&mut *runs.lock().unwrap());
            runs.sort();
            assert_eq!(runs, names());
        };
        sleep(110 * SECOND).await;
        clients[0].process().freeze();
        after_the_hour(rig, MINUTE).await;
        clients[0].process().thaw();
        clients[1].session().shutdown(SECOND).await.unwrap();
        sleep(MINUTE).await;
        assert_each_ran_once();

        approach_the_hour(rig);
        sleep(110 * SECOND).await;
        rig.simulation().1.restart(MINUTE);
        after_the_hour(rig, 2 * MINUTE).await;
        assert_each_ran_once();
    });
}

#[test]
fn scheduler_reports_a_wrong_name_at_once() {
    play(async |rig| {
        let client = rig.client().await;
        let names = [String::new()];
        let ended = client.run(schedule(client.session(), &names, |_, _| ready(()))).await;
        assert!(ended.unwrap_err().is::<leasehold::ConfigError>());
    });
}

fn queue(client: &Client) -> JobQueue {
    let options = QueueOptions::default().max_backlog(1 << 16);
    JobQueue::with_options(client.session(), "digests", options).unwrap()
}

#[test]
fn interrupted_tick_gives_each_tenant_one_job() {
    play(async |rig| {
        let (network, server) = rig.simulation();
        let clients = [rig.client().await, rig.client().await];
        let observed = queue(&clients[1]);
        let count = async || clients[1].run(observed.status()).await.unwrap().jobs;
        while clients[1]
            .run(observed.push_once("full", &count().await.to_string(), ""))
            .await
            .is_ok()
        {}
        let backlog = count().await;
        let start = |client: &Client| {
            let job = Job::new(client.session(), "digests", Schedule::every(HOUR)).unwrap();
            let (queue, tenants) =
                (queue(client), [vec!["full".into(), String::new()], names()].concat());
            spawn(client, async move { job.run(|tick| fill(&queue, &tenants, tick)).await })
        };
        network.set_round_trip(20 * MS);
        let first = start(&clients[0]);
        after_the_hour(rig, 400 * MS).await;
        first.abort();
        assert!((1..20).contains(&(count().await - backlog)));

        drop(start(&clients[1]));
        sleep(300 * MS).await;
        server.restart(10 * SECOND);
        sleep(MINUTE).await;
        assert_eq!(count().await - backlog, 20);
        after_the_hour(rig, MINUTE).await;
        assert_eq!(count().await - backlog, 40);
    });
}
