//! The commands that begin with `queue`.
//!
//! | Command | Answer |
//! |---|---|
//! | `push KEY ID` | `Added` or `Known` |
//! | `work FILE` | `ok`; from now on, it runs jobs, and writes `KEY ID ATTEMPT PID` into the file for each. Those of the key `x` fail |
//! | `throttle FILE` | the same, but it writes `KEY MILLISECONDS`, and has each job retried after 100 ms |
//! | `fail`, `bury` | `ok`; from now on, it runs jobs, which fail as their keys say. `bury` makes dead letters |
//! | `status` | `JOBS BYTES KEYS BLOCKED DEAD IS_PAUSED` |
//! | `keys`, `failed` | `KEY ID STATE ATTEMPTS CRASHES ERROR` for each job, sorted |
//! | `retry-all`, `delete KEY`, `clear KEY` | the result of this method |
//! | `pause`, `resume` | `ok` |
//! | `partitioned push …`, `partitioned work …` | the same with 12 partitions |

use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use leasehold::queue::{Delivery, Failure, Page, QueueOptions, Status, StoredJob};
use leasehold::{JobQueue, Session};

use crate::{HOUR, Result};

const SLOTS: usize = 4;

pub(crate) async fn run(session: &Session, name: &str, words: &[&str]) -> Result<String> {
    let options = QueueOptions::default().lease(HOUR).remember_ids(48 * HOUR);
    let options = options.backoff(12 * HOUR, 12 * HOUR);
    let options = if words == ["bury"] { options.dead_letters() } else { options };
    let queue = JobQueue::with_options(session, name, options)?.on_error(|_| {});
    match *words {
        ["work", path] => {
            let log = Arc::new(File::options().append(true).open(path)?);
            tokio::spawn(async move { queue.work(SLOTS, |job| record(job, log)).await });
        }
        ["throttle", path] => {
            let log = Arc::new(File::options().append(true).open(path)?);
            tokio::spawn(async move { queue.work(SLOTS, |job| throttle(job, log)).await });
        }
        ["fail" | "bury"] => drop(tokio::spawn(async move { queue.work(SLOTS, fail).await })),
        ["partitioned", ..] => return partitioned(session, &words[1..]).await,
        ["pause"] => queue.pause(48 * HOUR).await?,
        ["resume"] => queue.resume().await?,
        _ => return answer(&queue, words).await,
    }
    Ok("ok".into())
}

async fn partitioned(session: &Session, words: &[&str]) -> Result<String> {
    let queue = leasehold::queue::PartitionedQueue::new(session, "orders:{42}=%é", 12)?;
    match *words {
        ["push", key, id] => Ok(format!("{:?}", queue.push_once(key, id, payload_of(id)).await?)),
        ["work", path] => {
            let log = Arc::new(File::options().append(true).open(path)?);
            tokio::spawn(async move { queue.work(SLOTS, |job| record(job, log)).await });
            Ok("ok".into())
        }
        _ => Err("wrong arguments".into()),
    }
}

async fn answer(queue: &JobQueue, words: &[&str]) -> Result<String> {
    Ok(match *words {
        ["push", key, id] => format!("{:?}", queue.push_once(key, id, payload_of(id)).await?),
        ["status"] => {
            let Status { jobs, bytes, keys, blocked_keys, dead_letters, resumes_in, .. } =
                queue.status().await?;
            format!("{jobs} {bytes} {keys} {blocked_keys} {dead_letters} {}", resumes_in.is_some())
        }
        ["keys"] => describe(&queue.first_jobs(None).await?),
        ["failed"] => describe(&queue.failed_jobs(None).await?),
        ["retry-all"] => queue.retry_all().await?.to_string(),
        ["delete", key] => {
            let failed = queue.failed_jobs(None).await?.jobs;
            let job = failed.iter().find(|job| job.key == key).ok_or("no such job")?;
            queue.delete(job).await?.to_string()
        }
        ["clear", key] => queue.clear(key).await?.to_string(),
        _ => return Err("wrong arguments".into()),
    })
}

/// Contains the separators of the stored format.
fn payload_of(id: &str) -> Vec<u8> {
    [b"\0\n 1|\xff", id.as_bytes()].concat()
}

async fn record(job: Delivery, log: Arc<File>) -> std::result::Result<(), Failure> {
    if job.key() == "x" {
        return Err("it fails".into());
    }
    assert_eq!(job.payload(), payload_of(job.id()));
    tokio::time::sleep(Duration::from_millis(10)).await;
    // One write, so that the lines of several processes do not mix.
    let line = format!("{} {} {} {}\n", job.key(), job.id(), job.attempt(), std::process::id());
    Ok((&*log).write_all(line.as_bytes())?)
}

async fn throttle(job: Delivery, log: Arc<File>) -> std::result::Result<(), Failure> {
    let line = format!("{} {}\n", job.key(), UNIX_EPOCH.elapsed()?.as_millis());
    (&*log).write_all(line.as_bytes())?;
    Err(Failure::retry_after(Duration::from_millis(100), "throttled"))
}

async fn fail(job: Delivery) -> std::result::Result<(), Failure> {
    match job.key() {
        "delayed" => Err("later".into()),
        "crashed" => std::future::pending().await,
        _ => Err(Failure::permanent("never")),
    }
}

fn describe(page: &Page) -> String {
    let mut rows = Vec::new();
    for StoredJob { key, id, payload, state, attempts, crashes, error, .. } in &page.jobs {
        assert_eq!(*payload, payload_of(id));
        let state: String = format!("{state:?}").chars().take_while(|it| *it != '(').collect();
        let error = error.as_deref().unwrap_or("-");
        rows.push(format!("{key} {id} {state} {attempts} {crashes} {error}"));
    }
    rows.sort();
    rows.join(", ")
}
