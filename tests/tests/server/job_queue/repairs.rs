//! `JobQueue::repair` with the scans, snapshots and permissions of a real server.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use fastrand::Rng;
use leasehold_queue::{Delivery, Failure, QueueOptions, RepairError, RepairEvent};
use leasehold_tests::job_queue::LASTING_KEYS;
use leasehold_tests::units::HOUR;
use redis::{FromRedisValue, ToRedisArgs};

use super::*;

const MAIN: &str = "lh1:queue:{q}";
const JOBS: &str = "lh1:queue:{q}:jobs";

fn ask<T: FromRedisValue>(server: &Server, words: impl ToRedisArgs) -> T {
    redis::Cmd::new().arg(words).query(&mut server.client()).unwrap()
}

async fn open(url: &str) -> JobQueue {
    let options = QueueOptions::default().dead_letters();
    JobQueue::with_options(&session(url).await, "q", options).unwrap().on_error(|_| {})
}

/// Leaves a paused queue whose key `a` has this many stranded jobs.
async fn strand(server: &Server, count: u32, bytes: usize) -> JobQueue {
    let queue = open(&server.url()).await;
    for id in 0..count {
        queue.push_once("a", &id.to_string(), vec![0xff; bytes]).await.unwrap();
    }
    ask::<()>(server, ("DEL", MAIN));
    queue.pause(HOUR).await.unwrap();
    queue
}

async fn assert_order(queue: &JobQueue, count: u32) {
    let mut page = queue.jobs("a", None).await.unwrap();
    let mut ids = Vec::new();
    loop {
        ids.extend(page.jobs.iter().map(|job| job.id.parse::<u32>().unwrap()));
        let Some(next) = page.next else { break };
        page = queue.jobs("a", Some(next)).await.unwrap();
    }
    assert_eq!(ids, Vec::from_iter(0..count));
    assert!(!queue.status().await.unwrap().is_damaged);
}

#[tokio::test]
async fn large_jobs_are_repaired_in_small_steps_on_a_full_server() {
    let server = Server::start();
    let queue = strand(&server, 12, 1 << 20).await;
    ask::<()>(&server, ("CONFIG", "SET", "maxmemory", 1));
    let mut last = 0;
    let check = |event: RepairEvent<'_>| {
        if let RepairEvent::Progress { restored, .. } = event {
            assert!(restored - std::mem::replace(&mut last, restored) <= 1);
        }
    };
    assert_eq!(queue.repair(check).await.unwrap(), 12);
    assert_order(&queue, 12).await;
}

#[tokio::test]
async fn producer_goes_on_during_a_repair() {
    let server = Server::start();
    let queue = strand(&server, 1000, 80).await;
    let produce = async {
        for id in 1000..1200 {
            queue.push_once("a", &id.to_string(), "").await.unwrap();
        }
    };
    let own = queue.clone();
    let repair = tokio::spawn(async move { own.repair(|_| {}).await });
    assert_eq!(tokio::join!(repair, produce).0.unwrap().unwrap(), 1000);
    assert_order(&queue, 1200).await;
}

/// A restart from a snapshot is a failover at an exact step: the lock survives, `lag` steps are lost, and cursors are spoilt.
#[tokio::test]
async fn failover_at_any_step_misorders_nothing() {
    let server = Server::start();
    for (saved_at, lag) in (3..16).flat_map(|step| [(step, 0), (step, 1)]) {
        server.flushall().await;
        let queue = strand(&server, 600, 80).await;
        let mut step = 0;
        let fail_over = |event: RepairEvent<'_>| {
            if matches!(event, RepairEvent::Progress { .. }) {
                step += 1;
                if step == saved_at {
                    ask::<()>(&server, "SAVE");
                }
                if step == saved_at + lag {
                    server.restart();
                }
            }
        };
        let ended = queue.repair(fail_over).await;
        if lag == 0 {
            assert_eq!(ended.unwrap(), 600);
        } else {
            assert!(matches!(ended, Err(RepairError::Interrupted)), "{saved_at}: {ended:?}");
            queue.repair(|_| {}).await.unwrap();
        }
        assert_order(&queue, 600).await;
    }
}

#[tokio::test]
async fn missing_permission_is_named_before_any_change() {
    let server = Server::start();
    strand(&server, 3, 0).await;
    acl::user(&server, "app", "").await;
    let queue = open(&acl::url(&server, "app")).await;
    let before: Vec<u8> = ask(&server, ("DUMP", JOBS));
    for missing in ["hscan", "hexists"] {
        acl::change(&server, "app", &format!("-{missing}")).await;
        let error = queue.repair(|_| {}).await.unwrap_err();
        assert!(error.to_string().contains(&format!("permission +{missing};")), "{error}");
        assert_eq!(ask::<Vec<u8>>(&server, ("DUMP", JOBS)), before);
        acl::change(&server, "app", &format!("+{missing}")).await;
    }
    assert_eq!(queue.repair(|_| {}).await.unwrap(), 3);
}

/// Works until only delayed keys are left, and returns the payloads of the runs. If `is_strict`, jobs that end with `!` or `?` fail.
async fn work(server: &Server, is_strict: bool) -> Vec<String> {
    let session = session(&server.url()).await;
    let queue = JobQueue::with_options(&session, "q", QueueOptions::default().dead_letters());
    let queue = queue.unwrap().on_error(|_| {});
    let runs = Arc::new(Mutex::new(Vec::new()));
    let log = runs.clone();
    let handler = async move |job: Delivery| {
        log.lock().unwrap().push(str::from_utf8(job.payload())?.to_owned());
        match job.payload().last().filter(|_| is_strict) {
            Some(b'!') => Err(Failure::permanent("never")),
            Some(b'?') => Err(Failure::retry_after(HOUR, "later")),
            _ => Ok(()),
        }
    };
    let has_settled =
        async || queue.first_jobs(None).await.unwrap().jobs.iter().all(|job| job.error.is_some());
    tokio::select! {
        _ = queue.work(8, handler) => {}
        _ = eventually(TIMEOUT, "the jobs run", has_settled) => {}
    }
    session.drain(TIMEOUT).await.unwrap();
    runs.lock().unwrap().clone()
}

/// A queue was copied while it was at work, so each key is from one of four moments.
#[tokio::test]
async fn keys_from_different_moments_are_reconciled() {
    let server = Server::start();
    let queue = open(&server.url()).await;
    let keys = LASTING_KEYS.map(|suffix| format!("{MAIN}{suffix}"));
    let mut random = Rng::with_seed(1);
    let mut moments = Vec::new();
    for round in 0..4 {
        for number in 10..40 {
            let key = random.char('a'..='f').to_string();
            let end = random.choice(['.', '!', '?']).unwrap();
            queue.push(&key, format!("{key}{round}{number}{end}")).await.unwrap();
        }
        work(&server, true).await;
        moments.push(keys.each_ref().map(|key| ask::<Vec<u8>>(&server, ("DUMP", key))));
        queue.clear(&random.char('a'..='f').to_string()).await.unwrap();
        for job in queue.first_jobs(None).await.unwrap().jobs.iter().step_by(2) {
            queue.skip(job).await.unwrap();
        }
    }
    for round in 0..leasehold_tests::rounds(600) {
        for (place, key) in keys.iter().enumerate() {
            ask::<()>(&server, ("RESTORE", key, 0, &moments[random.usize(..4)][place], "REPLACE"));
        }
        let stored = ask::<BTreeMap<String, String>>(&server, ("HGETALL", JOBS)).into_values();
        let stored = stored.map(|job| (job[job.len() - 5..].to_owned(), job.contains("never")));
        let is_dead = BTreeMap::from_iter(stored);
        queue.pause(HOUR).await.unwrap();
        queue.repair(|_| {}).await.unwrap();
        queue.retry_all().await.unwrap();
        queue.resume().await.unwrap();
        let mut runs = work(&server, false).await;
        runs.sort_by_key(|job| job.as_bytes()[0]);
        assert!(runs.iter().filter(|job| !is_dead[*job]).is_sorted(), "{round}: {runs:?}");
        runs.sort();
        assert_eq!(runs, Vec::from_iter(is_dead.into_keys()), "{round}");
        assert_eq!(ask::<u32>(&server, ("EXISTS", &keys[..])), 0, "{round}");
    }
}

/// The last push overwrites a job, and gets a lower number than earlier ones.
#[tokio::test]
async fn pushes_to_an_outdated_entry_stay_last() {
    let server = Server::start();
    let queue = open(&server.url()).await;
    queue.push_once("a", "0", "").await.unwrap();
    let outdated: Vec<u8> = ask(&server, ("DUMP", MAIN));
    for id in ["overwritten", "1", "2"] {
        queue.push_once("a", id, "").await.unwrap();
    }
    ask::<()>(&server, ("RESTORE", MAIN, 0, outdated, "REPLACE"));
    queue.push_once("a", "3", "").await.unwrap();
    queue.pause(HOUR).await.unwrap();
    assert_eq!(queue.repair(|_| {}).await.unwrap(), 2);
    assert_order(&queue, 4).await;
}
