//! Job queues. The jobs of a key have the ids `1` and `2`, and the key says what becomes of the first one.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use leasehold::queue::{Delivery, Failure, JobState, QueueOptions, StoredJob};
use leasehold::{JobQueue, PartitionedQueue, Session};
use tokio::process::Command;

use crate::writer::{Writer, connect, until};
use crate::{HOUR, Result};

const MAIL: &str = "mail:{eu}";

pub(crate) async fn write(writer: &Writer) -> Result {
    every_state(writer).await?;
    interrupt_clear(writer).await?;
    let idle = queue(&writer.session, "idle", options())?;
    tokio::spawn(async move { idle.work(1, fail).await });
    writer.until_reply("ZCARD", "queue:{idle}:idle", 1).await?;
    partitions(writer).await?;
    repair(writer).await?;
    Ok(())
}

/// The main function of a worker that ends in the middle of its first job.
pub(crate) async fn crash(url: &str) -> Result {
    let queue = queue(&connect(url).await?, MAIL, options().lease(Duration::from_secs(1)))?;
    Ok(queue.work(1, async |_| std::process::exit(0)).await?)
}

async fn every_state(writer: &Writer) -> Result {
    let mail = queue(&writer.session, MAIL, options())?;
    let session = connect(&writer.url).await?;
    let burying = queue(&session, MAIL, options().dead_letters())?;
    mail.push_once("dead", "1", payload("dead", "1")).await?;
    tokio::spawn(async move { burying.work(1, fail).await });
    until("the job is dead", async || Ok(mail.status().await?.dead_letters == 1)).await?;
    session.shutdown(HOUR).await?;

    push_two(&mail, "crashed").await?;
    for _ in 0..2 {
        Command::new(std::env::current_exe()?).args(["crash", &writer.url]).status().await?;
    }
    let worker = mail.clone();
    tokio::spawn(async move { worker.work(4, fail).await });
    until_first(&mail, "crashed", |job| job.crashes == 2 && job.state == JobState::Running).await?;
    push_two(&mail, "blocked").await?;
    until_first(&mail, "blocked", |job| job.state == JobState::Blocked).await?;
    push_two(&mail, "delayed").await?;
    until_first(&mail, "delayed", |job| matches!(job.state, JobState::Delayed(_))).await?;
    push_two(&mail, "postponed").await?;
    until_first(&mail, "postponed", |job| matches!(job.state, JobState::Delayed(_))).await?;
    mail.push_once("done", "1", payload("done", "1")).await?;
    until("the job is done", async || Ok(first_job(&mail, "done").await?.is_none())).await?;

    mail.pause(HOUR / 2).await?;
    push_two(&mail, "waiting |é").await?;
    Ok(mail.push("waiting |é", payload("waiting |é", "random")).await?)
}

/// The first step of a clear ends after a megabyte. So the job `1` stays although it is cleared, and `2` follows it.
async fn interrupt_clear(writer: &Writer) -> Result {
    let queue = queue(&writer.session, "cleared", options())?;
    for _ in 0..4 {
        queue.push("key", vec![0; 250_000]).await?;
    }
    queue.push_once("key", "1", payload("key", "1")).await?;
    let mut clear = Box::pin(queue.clear("key"));
    until("one step has run", async || {
        let _progress = poll_fn(|context| Poll::Ready(clear.as_mut().poll(context))).await;
        Ok(queue.status().await?.jobs == 1)
    })
    .await?;
    drop(clear);
    queue.push_once("key", "2", payload("key", "2")).await?;
    writer.until_reply("HLEN", "queue:{cleared}:jobs", 2).await
}

async fn partitions(writer: &Writer) -> Result {
    let queue = PartitionedQueue::with_options(&writer.session, "orders:é", 3, options())?;
    for key in (10..26).map(|number| format!("é{number}")) {
        queue.push_once(&key, "1", payload(&key, "1")).await?;
    }
    Ok(())
}

/// The server loses a key's entry. The repair puts its jobs before the one that was pushed since.
async fn repair(writer: &Writer) -> Result {
    let queue = queue(&writer.session, "repaired", options())?;
    push_two(&queue, "key").await?;
    writer.query::<()>("DEL", "queue:{repaired}").await?;
    queue.push_once("key", "3", payload("key", "3")).await?;
    queue.pause(HOUR).await?;
    queue.repair(|_| {}).await?;
    Ok(())
}

fn options() -> QueueOptions {
    QueueOptions::default().lease(HOUR).remember_ids(48 * HOUR).backoff(12 * HOUR, 12 * HOUR)
}

fn queue(session: &Session, name: &str, options: QueueOptions) -> Result<JobQueue> {
    Ok(JobQueue::with_options(session, name, options)?.on_error(|_| {}))
}

/// Contains the separators of the stored format.
fn payload(key: &str, id: &str) -> Vec<u8> {
    [b"\0\n 1|\xff", key.as_bytes(), id.as_bytes()].concat()
}

async fn push_two(queue: &JobQueue, key: &str) -> Result {
    for id in ["1", "2"] {
        queue.push_once(key, id, payload(key, id)).await?;
    }
    Ok(())
}

async fn fail(job: Delivery) -> std::result::Result<(), Failure> {
    match job.key() {
        "done" => Ok(()),
        "crashed" => std::future::pending().await,
        "delayed" => Err("try later".into()),
        "postponed" => Err(Failure::not_yet(12 * HOUR)),
        _ => Err(Failure::permanent("no such user")),
    }
}

async fn first_job(queue: &JobQueue, key: &str) -> Result<Option<StoredJob>> {
    Ok(queue.first_jobs(None).await?.jobs.into_iter().find(|job| job.key == key))
}

async fn until_first(queue: &JobQueue, key: &str, is_ready: impl Fn(StoredJob) -> bool) -> Result {
    until(key, async || Ok(first_job(queue, key).await?.is_some_and(&is_ready))).await
}
