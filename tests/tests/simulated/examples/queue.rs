//! A producer, a worker, and a repair.

use std::time::Duration;

use leasehold_queue::PushError::{self, Backend, Unknown};
use leasehold_queue::{JobQueue, PartitionedQueue, QueueOptions, Session};
use leasehold_tests::markdown::assert_function_published;
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{
    CROWD, FINISHED, MOST_RUNNING, OUTAGE, WRONG_PASSWORD, at_once, with_fleet, with_replica, work,
};

/// Any process can push. The id makes it safe to try again during an outage.
async fn announce(queue: &JobQueue, invoice: u64) -> Result<(), PushError> {
    let (id, deadline) = (format!("{invoice}-paid"), Instant::now() + Duration::from_secs(60));
    loop {
        match queue.push_once("acme", &id, format!("invoice {invoice} was paid")).await {
            Err(Backend { source, .. } | Unknown { source: Some(source), .. })
                if source.is_retryable() && Instant::now() < deadline => {}
            pushed => return pushed.map(drop),
        }
        sleep(Duration::from_secs(1)).await;
    }
}

async fn serve(session: &Session, stop: impl Future) -> Result<(), Box<dyn std::error::Error>> {
    let queue = JobQueue::new(session, "webhooks")?.on_error(|error| eprintln!("{error}"));
    // Any number of processes can work. This one runs up to 256 jobs at a time.
    let work = queue.work(256, async |job| Ok(deliver(job.key(), job.payload()).await?));
    // Dropping `work` starts no more jobs, and the drain waits for those that are running.
    tokio::select! {
        ended = work => ended?,
        _ = stop => session.drain(Duration::from_secs(25)).await?,
    }
    Ok(())
}

async fn serve_all(session: &Session, stop: impl Future) -> Result<(), Box<dyn std::error::Error>> {
    let queue =
        PartitionedQueue::new(session, "webhooks", 12)?.on_error(|error| eprintln!("{error}"));
    // Any number of processes can work. This one runs up to 256 jobs at a time.
    let work = queue.work(256, async |job| Ok(deliver(job.key(), job.payload()).await?));
    // Dropping `work` starts no more jobs, and the drain waits for those that are running.
    tokio::select! {
        ended = work => ended?,
        _ = stop => session.drain(Duration::from_secs(25)).await?,
    }
    Ok(())
}

async fn mend(queue: &JobQueue) -> Result<(), Box<dyn std::error::Error>> {
    queue.pause(Duration::from_secs(7 * 24 * 3600)).await?;
    let restored = queue.repair(|event| eprintln!("{event:?}")).await?;
    println!("{restored} jobs are back");
    queue.resume().await?;
    Ok(())
}

async fn deliver(_customer: &str, _body: &[u8]) -> std::io::Result<()> {
    work(10 * MS).await;
    Ok(())
}

#[test]
fn documentation_shows_the_tested_code() {
    let source = include_str!("queue.rs");
    for path in ["leasehold-queue/README.md", "leasehold-queue/src/queue.rs"] {
        assert_function_published(path, "fn announce", source);
        assert_function_published(path, "fn serve", source);
    }
    assert_function_published("leasehold-queue/src/partitioned.rs", "fn serve_all", source);
    assert_function_published("leasehold-queue/src/repair.rs", "fn mend", source);
}

#[test]
fn each_invoice_is_delivered_once_in_two_runs_with_outages() {
    with_fleet(async |fleet| {
        for run in 0..2 {
            let queue = JobQueue::new(fleet.session(run), "webhooks").unwrap();
            let pushes = at_once(CROWD, async |it| announce(&queue, it as u64).await.unwrap());
            let worker = serve(fleet.session(run), sleep(MINUTE));
            tokio::join!(worker, pushes, fleet.outage_after(MS)).0.unwrap();
            assert_eq!((FINISHED.get(), MOST_RUNNING.get()), (CROWD, 1));
        }
    });
}

#[test]
fn partitioned_worker_starts_during_an_outage() {
    with_fleet(async |fleet| {
        for run in 0..2 {
            let queue = PartitionedQueue::new(fleet.session(run), "webhooks", 12).unwrap();
            at_once(CROWD, async |it| assert!(queue.push(&it.to_string(), "").await.is_ok())).await;
            fleet.servers[0].restart(OUTAGE);
            serve_all(fleet.session(run), sleep(2 * OUTAGE)).await.unwrap();
            assert_eq!(FINISHED.take(), CROWD);
        }
    });
}

#[test]
fn retries_end_at_a_wrong_password_or_the_deadline() {
    with_fleet(async |fleet| {
        let (queue, start) = (JobQueue::new(fleet.session(0), "webhooks").unwrap(), Instant::now());
        fleet.servers[0].answer_scripts(Some(WRONG_PASSWORD));
        announce(&queue, 1).await.unwrap_err();
        assert!(start.elapsed() < 5 * SECOND);
        fleet.servers[0].restart(HOUR);
        announce(&queue, 1).await.unwrap_err();
        assert!(start.elapsed().abs_diff(MINUTE) < OUTAGE);
    });
}

#[test]
fn retries_outlast_a_restarting_replica_and_a_failover() {
    with_replica(async |group, session| {
        let options = QueueOptions::default().wait_replicas(1, SECOND);
        let queue = JobQueue::with_options(session, "webhooks", options).unwrap();
        let (replica, start) = (&group.replicas()[0], Instant::now());
        tokio::join!(biased; group.restart_replica(replica, 2 * OUTAGE), async {
            announce(&queue, 1).await.unwrap();
            assert!(start.elapsed() >= 2 * OUTAGE);
        });
        tokio::join!(biased; super::fail_over(group), announce(&queue, 2)).1.unwrap();
        assert_eq!(queue.status().await.unwrap().jobs, 2);
    });
}

#[test]
fn interrupted_repair_succeeds_in_its_second_run() {
    with_fleet(async |fleet| {
        let queue = JobQueue::new(fleet.session(0), "webhooks").unwrap();
        at_once(CROWD, async |it| announce(&queue, it as u64).await.unwrap()).await;
        fleet.servers[0].run(&["DEL", "lh1:queue:{webhooks}:due"]);
        tokio::join!(mend(&queue), fleet.outage_after(5 * MS)).0.unwrap_err();
        sleep(MINUTE).await;
        for _ in 0..2 {
            mend(&queue).await.unwrap();
        }
        serve(fleet.session(0), sleep(OUTAGE)).await.unwrap();
        assert_eq!(FINISHED.get(), CROWD);
    });
}
