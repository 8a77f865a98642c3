//! `job-queue`: shows and repairs the queues of `leasehold-queue`.

mod rows;

use std::time::Duration;

use clap::{Args, Subcommand};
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
    Retry {
        #[command(flatten)]
        target: Target,
        /// The key of the job
        #[arg(required_unless_present = "all")]
        key: Option<String>,
        /// The id of the job, as `failed` shows it [default: the key's first job]
        id: Option<String>,
        /// Retry all failed jobs of the queue
        #[arg(long, conflicts_with = "key")]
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
        QueueVerb::Retry { target, key: None, .. } => {
            target.changed("retried", open(&target)?.retry_all().await?)
        }
        QueueVerb::Retry { target, key: Some(key), id, .. } => {
            let queue = open(&target)?;
            let Some(job) = find(&queue, &key, id.as_deref()).await? else {
                return target.changed("retried", 0);
            };
            target.changed("retried", queue.retry(&job).await?.into())
        }
        QueueVerb::Delete { target, key, id } => {
            let queue = open(&target)?;
            let Some(job) = find(&queue, &key, Some(&id)).await? else {
                return target.changed("deleted", 0);
            };
            target.changed("deleted", queue.delete(&job).await?.into())
        }
        QueueVerb::Clear { target, key } => {
            target.changed("deleted", open(&target)?.clear(&key).await?)
        }
        QueueVerb::Pause { target, duration } => {
            let queue = open(&target)?;
            queue.pause(duration).await.map_err(pause_failure)?;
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

/// Finds the key's first job, or else the oldest dead letter with this id. The id may be escaped, as in a table.
async fn find(
    queue: &JobQueue,
    key: &str,
    id: Option<&str>,
) -> Result<Option<StoredJob>, BackendError> {
    let first = queue.first_job(key).await?;
    let Some(id) = id else { return Ok(first) };
    let matches = |job: &StoredJob| {
        job.key == key && (job.id == id || escaped(&job.id) == id) && job.error.is_some()
    };
    match first.filter(matches) {
        Some(first) => Ok(Some(first)),
        None => Ok(read(queue, List::Failed, 1, matches).await?.into_iter().next()),
    }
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

    fn changed(&self, verb: &str, changed: u64) -> Result<u8, Failure> {
        if changed == 0 {
            say(
                "no job matches; a job can be retried or deleted only if it has failed and is not running",
            );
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
