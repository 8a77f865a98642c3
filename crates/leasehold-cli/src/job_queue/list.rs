//! `keys`, `jobs` and `failed`. If nothing has a key exactly as it was given, they read it as pasted from a table.

use std::cmp::Reverse;

use clap::{Args, ValueEnum};
use futures_util::{StreamExt, stream};
use leasehold::queue::{Cursor, JobState, StoredJob};
use leasehold::{BackendError, JobQueue, Session};

use super::rows::{JobRow, Jobs, state_name};
use super::target::Target;
use crate::failure::Failure;
use crate::messages::say;
use crate::spelling::unescaped;

const MAX_CALLS_IN_FLIGHT: usize = 100;

#[derive(Args)]
pub(crate) struct Keys {
    #[command(flatten)]
    listing: Listing,
    /// Only this key
    key: Option<String>,
    /// What comes first: the oldest job, or the key with the most jobs, which means reading all keys
    #[arg(long, default_value = "age")]
    sort: Order,
}

#[derive(Clone, Copy, ValueEnum)]
enum Order {
    Age,
    Jobs,
}

#[derive(Args)]
pub(crate) struct KeyJobs {
    #[command(flatten)]
    listing: Listing,
    /// The key
    key: String,
}

#[derive(Args)]
pub(crate) struct Failed {
    #[command(flatten)]
    listing: Listing,
    /// Only this key
    key: Option<String>,
    /// Only jobs in these states, separated by commas
    #[arg(long, value_delimiter = ',', value_parser = ["blocked", "dead", "delayed", "ready", "running"])]
    state: Vec<String>,
}

#[derive(Args)]
struct Listing {
    #[command(flatten)]
    target: Target,
    /// List at most this many jobs
    #[arg(long, default_value_t = 100)]
    limit: usize,
}

impl Keys {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let queue = &self.listing.target.open(session)?;
        let enough = self.listing.enough();
        let jobs = match (&self.key, self.sort) {
            (Some(key), _) => Vec::from_iter(first_job(queue, key).await?),
            (None, Order::Age) => Pages::of(queue, List::First).find(enough, |_| true).await?,
            (None, Order::Jobs) => largest_keys(queue, enough).await?,
        };
        self.listing.print(queue, jobs).await
    }
}

impl KeyJobs {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let queue = &self.listing.target.open(session)?;
        let key = first_job(queue, &self.key).await?.map_or(self.key, |job| job.key);
        let jobs = Pages::of(queue, List::Key(&key)).find(self.listing.enough(), |_| true).await?;
        self.listing.print(queue, jobs).await
    }
}

impl Failed {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let queue = &self.listing.target.open(session)?;
        let find = async |key: Option<&str>| {
            let matches = |job: &StoredJob| {
                key.is_none_or(|key| job.key == key)
                    && (self.state.is_empty()
                        || self.state.iter().any(|it| it == state_name(job.state)))
            };
            Pages::of(queue, List::Failed).find(self.listing.enough(), matches).await
        };
        let mut jobs = find(self.key.as_deref()).await?;
        if jobs.is_empty()
            && let Some(key) = self.key.as_deref().and_then(unescaped)
        {
            jobs = find(Some(&key)).await?;
        }
        self.listing.print(queue, jobs).await
    }
}

impl Listing {
    /// One job beyond the limit shows that there are more.
    fn enough(&self) -> usize {
        self.limit.saturating_add(1)
    }

    async fn print(&self, queue: &JobQueue, jobs: Vec<StoredJob>) -> Result<u8, Failure> {
        let Self { target, limit } = self;
        let more = jobs.len() > *limit;
        if jobs.is_empty() {
            target.hint_if_empty(queue).await;
        } else if more && !target.output.is_json() {
            say(format!("there are more than {limit} jobs; raise --limit to see them"));
        }
        let rows = stream::iter(jobs).take(*limit).map(|job| row_of(queue, job));
        let jobs = rows.buffered(MAX_CALLS_IN_FLIGHT).collect().await;
        target.output.print(Jobs { jobs, more }, Jobs::table)
    }
}

async fn row_of(queue: &JobQueue, job: StoredJob) -> JobRow {
    let is_abandoned = job.state == JobState::Running && is_abandoned(queue, &job).await;
    JobRow::of(job, is_abandoned)
}

/// Whether nobody holds the lock of a running job. A user who may not read the lock still gets the listing.
async fn is_abandoned(queue: &JobQueue, job: &StoredJob) -> bool {
    let Ok(lock) = queue.lock(&job.key) else { return false };
    // The run may just have ended.
    let is_same_run = |now: StoredJob| {
        (&now.id, now.state, now.attempts, now.crashes)
            == (&job.id, job.state, job.attempts, job.crashes)
    };
    matches!(lock.is_locked().await, Ok(false))
        && queue.first_job(&job.key).await.is_ok_and(|now| now.is_some_and(is_same_run))
}

/// The first job of a key that may have been pasted from a table.
pub(super) async fn first_job(
    queue: &JobQueue,
    key: &str,
) -> Result<Option<StoredJob>, BackendError> {
    match (queue.first_job(key).await?, unescaped(key)) {
        (None, Some(key)) => queue.first_job(&key).await,
        (job, _) => Ok(job),
    }
}

/// The first jobs of the `count` keys that have the most jobs.
async fn largest_keys(queue: &JobQueue, count: usize) -> Result<Vec<StoredJob>, BackendError> {
    // A key returns on a later page when its first job has finished.
    let keep_largest = |jobs: &mut Vec<StoredJob>| {
        jobs.sort_by(|one, other| one.key.cmp(&other.key));
        jobs.dedup_by(|one, other| one.key == other.key);
        jobs.sort_by_key(|job| Reverse(job.key_jobs));
        jobs.truncate(count);
    };
    // New jobs may arrive faster than the pages are read, but they come last.
    let mut left = queue.status().await?.jobs;
    let mut pages = Pages::of(queue, List::First);
    let mut jobs = Vec::new();
    while left > 0
        && let Some(page) = pages.next().await?
    {
        left = left.saturating_sub(page.len() as u64);
        jobs.extend(page);
        if jobs.len() / 2 > count {
            keep_largest(&mut jobs);
        }
    }
    keep_largest(&mut jobs);
    Ok(jobs)
}

#[derive(Clone, Copy)]
pub(super) enum List<'a> {
    First,
    Failed,
    Key(&'a str),
}

/// Reads a list page by page.
pub(super) struct Pages<'a> {
    queue: &'a JobQueue,
    list: List<'a>,
    after: Option<Cursor>,
    has_ended: bool,
}

impl<'a> Pages<'a> {
    pub(super) fn of(queue: &'a JobQueue, list: List<'a>) -> Self {
        Self { queue, list, after: None, has_ended: false }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<StoredJob>>, BackendError> {
        if self.has_ended {
            return Ok(None);
        }
        let after = self.after.take();
        let page = match self.list {
            List::First => self.queue.first_jobs(after).await?,
            List::Failed => self.queue.failed_jobs(after).await?,
            List::Key(key) => self.queue.jobs(key, after).await?,
        };
        self.has_ended = page.next.is_none();
        self.after = page.next;
        Ok(Some(page.jobs))
    }

    /// Reads pages until they have had `enough` jobs that match, or the list has ended.
    pub(super) async fn find(
        mut self,
        enough: usize,
        matches: impl Fn(&StoredJob) -> bool,
    ) -> Result<Vec<StoredJob>, BackendError> {
        let mut jobs = Vec::new();
        while jobs.len() < enough
            && let Some(page) = self.next().await?
        {
            jobs.extend(page.into_iter().filter(&matches));
        }
        Ok(jobs)
    }
}
