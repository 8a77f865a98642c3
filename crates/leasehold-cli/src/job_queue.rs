//! `job-queue`: shows and repairs the queues of `leasehold-queue`.

mod rows;

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use leasehold::queue::{PauseError, StoredJob};
use leasehold::{BackendError, JobQueue};
use leasehold_lua::queue::KIND;

use self::rows::{Changed, JobRow, Jobs, QueueRow, Queues, escaped};
use crate::connect::Connection;
use crate::failure::Failure;
use crate::jobs::find_all;
use crate::messages::say;
use crate::release::NOTHING_DONE;
use crate::report::Output;
use crate::times;

const NO_FAILED_JOB: &str = "no failed job matches, or it is running again";

#[derive(Subcommand)]
pub(crate) enum QueueVerb {
    /// Show the backlog, and the age of the oldest job
    Status {
        /// Name of the queue [default: all queues that have jobs or dead letters]
        queue: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// List the keys, each with its first job, oldest first
    Keys(Listing),
    /// List the jobs that block their keys, are dead letters, or are being retried
    Failed(Listing),
    /// Run failed jobs now, with all their attempts. A dead letter goes to the end of its key
    #[command(group = ArgGroup::new("which").args(["key", "all"]).required(true))]
    Retry {
        #[command(flatten)]
        target: Target,
        /// The key of the job
        key: Option<String>,
        /// The id of the job, as `failed` shows it [default: all failed jobs of the key]
        id: Option<String>,
        /// Retry all failed jobs of the queue
        #[arg(long)]
        all: bool,
    },
    /// Delete a failed job, so that the next job of its key can run
    Delete {
        #[command(flatten)]
        target: Target,
        /// The key of the job
        key: String,
        /// The id of the job, as `failed` shows it
        id: String,
    },
    /// Delete all jobs of a key, except its dead letters
    Clear {
        #[command(flatten)]
        target: Target,
        /// The key
        key: String,
    },
    /// Start no jobs for a while; running jobs finish, and pushes still work
    Pause {
        #[command(flatten)]
        target: Target,
        /// How long from now, at most 7 days. It replaces an earlier pause
        #[arg(value_parser = times::parse)]
        duration: Duration,
    },
    /// End the pause of a queue
    Resume(Target),
}

#[derive(Args)]
pub(crate) struct Target {
    /// Name of the queue
    queue: String,
    #[command(flatten)]
    output: Output,
}

#[derive(Args)]
pub(crate) struct Listing {
    #[command(flatten)]
    target: Target,
    /// Only this key
    key: Option<String>,
    /// List at most this many jobs
    #[arg(long, default_value_t = 100)]
    limit: usize,
}

#[derive(Clone, Copy)]
enum List {
    First,
    Failed,
}

pub(crate) async fn run(connection: &Connection, verb: QueueVerb) -> Result<u8, Failure> {
    let session = connection.open().await?;
    let open = |target: &Target| JobQueue::new(&session, &target.queue);
    match verb {
        QueueVerb::Status { queue, output } => {
            let names = match queue {
                Some(name) => vec![name.into()],
                None => find_all(&session, KIND).await?,
            };
            let mut queues = Vec::new();
            for name in &names {
                let name = String::from_utf8_lossy(name.as_bytes());
                queues.push(QueueRow::of(&name, &JobQueue::new(&session, &name)?.status().await?));
            }
            output.print(Queues { queues }, Queues::table)
        }
        QueueVerb::Keys(listing) => list(&open(&listing.target)?, List::First, &listing).await,
        QueueVerb::Failed(listing) => list(&open(&listing.target)?, List::Failed, &listing).await,
        QueueVerb::Retry { target, key, id, .. } => {
            let queue = open(&target)?;
            let retried = match key {
                Some(key) => retry(&queue, &key, id.as_deref()).await?,
                None => queue.retry_all().await?,
            };
            target.changed("retried", retried, NO_FAILED_JOB)
        }
        QueueVerb::Delete { target, key, id } => {
            let queue = open(&target)?;
            // If a dead letter was pushed again, the newer job is the one that holds up the key.
            let is_deleted = match find_failed(&queue, &key, Some(&id)).await?.last() {
                Some(job) => queue.delete(job).await?,
                None => false,
            };
            target.changed("deleted", is_deleted.into(), NO_FAILED_JOB)
        }
        QueueVerb::Clear { target, key } => {
            target.changed("deleted", open(&target)?.clear(&key).await?, "the key has no jobs")
        }
        QueueVerb::Pause { target, duration } => {
            let queue = open(&target)?;
            queue.pause(duration).await.map_err(pause_failure)?;
            if queue.status().await?.jobs == 0 {
                say(format!("{:?} is paused, but has no jobs; check its name", target.queue));
            }
            target.print_status(&queue).await
        }
        QueueVerb::Resume(target) => resume(&open(&target)?, &target).await,
    }
}

async fn resume(queue: &JobQueue, target: &Target) -> Result<u8, Failure> {
    let is_paused = queue.status().await?.resumes_in.is_some();
    if is_paused {
        queue.resume().await?;
    } else {
        say(format!("{:?} is not paused", target.queue));
    }
    target.print_status(queue).await?;
    Ok(if is_paused { 0 } else { NOTHING_DONE })
}

async fn list(
    queue: &JobQueue,
    which: List,
    Listing { target, key, limit }: &Listing,
) -> Result<u8, Failure> {
    let jobs = match (which, key) {
        (List::First, Some(key)) => Vec::from_iter(queue.first_job(key).await?),
        _ => {
            read(queue, which, limit.saturating_add(1), |job| {
                key.as_ref().is_none_or(|key| job.key == *key)
            })
            .await?
        }
    };
    let more = jobs.len() > *limit;
    if more && !target.output.is_json() {
        say(format!("there are more than {limit} jobs; raise --limit, or name a key"));
    }
    target.output.print(
        Jobs { jobs: jobs.into_iter().take(*limit).map(JobRow::of).collect(), more },
        Jobs::table,
    )
}

/// Returns how many jobs were retried.
async fn retry(queue: &JobQueue, key: &str, id: Option<&str>) -> Result<u64, BackendError> {
    let mut jobs = find_failed(queue, key, id).await?;
    if jobs.is_empty() && id.is_none() {
        jobs.extend(queue.first_job(key).await?); // An eviction may have stranded it.
    }
    let mut retried = 0;
    for job in &jobs {
        retried += u64::from(queue.retry(job).await?);
    }
    Ok(retried)
}

/// The failed jobs with this key and id, oldest first. If none has them exactly, they may be escaped, as in a table.
async fn find_failed(
    queue: &JobQueue,
    key: &str,
    id: Option<&str>,
) -> Result<Vec<StoredJob>, BackendError> {
    let matches = |its_key: &str, its_id: &str| its_key == key && id.is_none_or(|id| its_id == id);
    let exact = read(queue, List::Failed, usize::MAX, |job| matches(&job.key, &job.id)).await?;
    if !exact.is_empty() {
        return Ok(exact);
    }
    read(queue, List::Failed, usize::MAX, |job| matches(&escaped(&job.key), &escaped(&job.id)))
        .await
}

/// Reads pages until they have had `enough` jobs that match, or the list has ended.
async fn read(
    queue: &JobQueue,
    which: List,
    enough: usize,
    matches: impl Fn(&StoredJob) -> bool,
) -> Result<Vec<StoredJob>, BackendError> {
    let mut jobs = Vec::new();
    let mut after = None;
    loop {
        let page = match which {
            List::First => queue.first_jobs(after).await?,
            List::Failed => queue.failed_jobs(after).await?,
        };
        jobs.extend(page.jobs.into_iter().filter(&matches));
        after = page.next;
        if after.is_none() || jobs.len() >= enough {
            return Ok(jobs);
        }
    }
}

impl Target {
    async fn print_status(&self, queue: &JobQueue) -> Result<u8, Failure> {
        let queues = vec![QueueRow::of(&self.queue, &queue.status().await?)];
        self.output.print(Queues { queues }, Queues::table)
    }

    fn changed(&self, verb: &str, changed: u64, why_none: &str) -> Result<u8, Failure> {
        if changed == 0 {
            say(why_none);
        }
        let noun = if changed == 1 { "job" } else { "jobs" };
        self.output.print(Changed { changed }, |_| format!("{verb} {changed} {noun}"))?;
        Ok(if changed == 0 { NOTHING_DONE } else { 0 })
    }
}

fn pause_failure(error: PauseError) -> Failure {
    if let PauseError::Backend(error) = error {
        error.into()
    } else {
        Failure::usage(error.to_string())
    }
}
