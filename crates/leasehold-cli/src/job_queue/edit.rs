//! `retry`, `delete`, `skip` and `clear`. Whatever deletes many jobs, or one that has not failed, matches names literally.

use clap::Args;
use futures_util::future::try_join_all;
use leasehold::queue::{JobState, StoredJob};
use leasehold::{BackendError, JobQueue, Session};

use super::list::first_job;
use super::pages::{List, Pages, failed_first_job};
use super::target::{Target, suggest_spelling};
use crate::failure::Failure;
use crate::messages::say;
use crate::spelling::{escaped_name, quoted, unescaped};

const NO_FAILED_JOB: &str = "no failed job matches, or it is running again";

const SEARCH: &str =
    "If the queue has dead letters, finding those of one key means reading all failed jobs.";

#[derive(Args)]
#[command(after_help = SEARCH)]
pub(crate) struct Retry {
    #[command(flatten)]
    target: Target,
    /// The key of the job
    #[arg(required_unless_present_any = ["all", "suspects"])]
    key: Option<String>,
    /// The id of the job, as `failed` shows it [default: all failed jobs of the key]
    id: Option<String>,
    /// Retry all failed jobs of the queue
    #[arg(long, conflicts_with_all = ["key", "suspects"])]
    all: bool,
    /// Instead, forget the crashes of all suspects or of the key's, so that they run side by side again
    #[arg(long)]
    suspects: bool,
}

#[derive(Args)]
#[command(after_help = SEARCH)]
pub(crate) struct Delete {
    #[command(flatten)]
    target: Target,
    /// The key of the job
    #[arg(required_unless_present = "dead")]
    key: Option<String>,
    /// The id of the job, as `failed` shows it
    #[arg(required_unless_present = "dead")]
    id: Option<String>,
    /// Delete all dead letters of the queue, or of the key
    #[arg(long, conflicts_with = "id")]
    dead: bool,
}

#[derive(Args)]
#[command(
    after_help = "A run goes on, and keeps the key's lock. For a job that hangs: pause the queue, skip the job,\n\
    end its run, confirm that it has stopped, and resume. force-release does not stop blocking work."
)]
pub(crate) struct Skip {
    #[command(flatten)]
    target: Target,
    /// The key of the job
    key: String,
    /// The id of the key's first job
    id: String,
}

#[derive(Args)]
pub(crate) struct Clear {
    #[command(flatten)]
    target: Target,
    /// The key
    key: String,
}

impl Retry {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let queue = &self.target.open(session)?;
        let id = self.id.as_deref();
        if self.suspects {
            let released = match &self.key {
                Some(key) => release_suspect(queue, key, id).await?.into(),
                None => queue.release_suspects().await?,
            };
            return self
                .target
                .print_changed(queue, "released", released, "no suspect matches")
                .await;
        }
        let retried = match &self.key {
            Some(key) => retry(queue, key, id).await?,
            None => queue.retry_all().await?,
        };
        let why_none = format!("{NO_FAILED_JOB}; suspects need --suspects");
        self.target.print_changed(queue, "retried", retried, &why_none).await
    }
}

impl Delete {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let queue = &self.target.open(session)?;
        let Some(key) = self.key.as_ref().filter(|_| !self.dead) else {
            let deleted = delete_dead_letters(queue, self.key.as_deref()).await?;
            if let Some(key) = self.key.filter(|_| deleted == 0) {
                suggest_spelling("key", &key);
            }
            return self
                .target
                .print_changed(queue, "deleted", deleted, "no dead letter matches")
                .await;
        };
        // If a dead letter was pushed again, the newer job is the one that holds up the key.
        let id = self.id.as_deref();
        let job = match failed_first_job(queue, key).await?.filter(|job| Some(&*job.id) == id) {
            Some(first) => Some(first),
            None => find_failed(queue, key, id).await?.pop(),
        };
        let is_deleted = match job {
            Some(job) => queue.delete(&job).await?,
            None => false,
        };
        let why_none = format!("{NO_FAILED_JOB}; `skip` deletes any first job");
        self.target.print_changed(queue, "deleted", is_deleted.into(), &why_none).await
    }
}

impl Skip {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let Self { target, key, id } = &self;
        let queue = &target.open(session)?;
        let job = queue.first_job(key).await?.filter(|job| job.id == *id);
        let is_skipped = match &job {
            Some(job) => queue.skip(job).await?,
            None => false,
        };
        if !is_skipped {
            suggest_spelling("key", key);
            suggest_spelling("id", id);
        } else if job.is_some_and(|job| job.state == JobState::Running) {
            let inspect =
                format!("leasehold inspect --group={} -- {}", quoted(&target.queue), quoted(key));
            say(format!(
                "its run goes on, and the next job waits for its lock; to see where: {inspect}"
            ));
        }
        let why_none = "the key has no first job with this id";
        target.print_changed(queue, "skipped", is_skipped.into(), why_none).await
    }
}

impl Clear {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let queue = &self.target.open(session)?;
        let deleted = queue.clear(&self.key).await?;
        if deleted == 0 {
            suggest_spelling("key", &self.key);
        }
        self.target.print_changed(queue, "deleted", deleted, "the key has no jobs").await
    }
}

async fn release_suspect(
    queue: &JobQueue,
    key: &str,
    id: Option<&str>,
) -> Result<bool, BackendError> {
    match first_job(queue, key).await? {
        Some(job) if id.is_none_or(|id| job.id == id || escaped_name(&job.id) == id) => {
            queue.release_suspect(&job).await
        }
        Some(_) | None => Ok(false),
    }
}

/// Returns how many jobs were retried.
async fn retry(queue: &JobQueue, key: &str, id: Option<&str>) -> Result<u64, BackendError> {
    let mut jobs = find_failed(queue, key, id).await?;
    if jobs.is_empty() && id.is_none() {
        jobs.extend(first_job(queue, key).await?); // An eviction may have stranded it.
    }
    let mut retried = 0;
    for job in &jobs {
        retried += u64::from(queue.retry(job).await?);
    }
    Ok(retried)
}

/// Reads the failed jobs once, and returns how many it has deleted. It ends even if new dead letters keep coming.
async fn delete_dead_letters(queue: &JobQueue, key: Option<&str>) -> Result<u64, BackendError> {
    let at_start = queue.status().await?.dead_letters;
    let mut pages = Pages::of(queue, List::Failed);
    let mut deleted = 0;
    while deleted < at_start
        && let Some(mut jobs) = pages.next().await?
    {
        jobs.retain(|job| job.state == JobState::Dead && key.is_none_or(|key| job.key == key));
        let results = try_join_all(jobs.iter().map(|job| queue.delete(job))).await?;
        deleted += results.into_iter().map(u64::from).sum::<u64>();
    }
    Ok(deleted)
}

/// The failed jobs with this key and id, oldest first. If none has them exactly, they may be escaped, as in a table.
async fn find_failed(
    queue: &JobQueue,
    key: &str,
    id: Option<&str>,
) -> Result<Vec<StoredJob>, BackendError> {
    let exact = find_exactly(queue, key, id).await?;
    let (other_key, other_id) = (unescaped(key), id.and_then(unescaped));
    if !exact.is_empty() || (other_key.is_none() && other_id.is_none()) {
        return Ok(exact);
    }
    find_exactly(queue, other_key.as_deref().unwrap_or(key), other_id.as_deref().or(id)).await
}

async fn find_exactly(
    queue: &JobQueue,
    key: &str,
    id: Option<&str>,
) -> Result<Vec<StoredJob>, BackendError> {
    Pages::of(queue, List::FailedOf(key)).find(|job| id.is_none_or(|id| job.id == id)).await
}
