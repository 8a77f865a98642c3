//! `keys`, `jobs` and `failed`. If nothing has a key exactly as it was given, they read it as pasted from a table.

use std::cmp::Reverse;

use clap::{Args, ValueEnum};
use futures_util::{StreamExt, stream};
use leasehold::queue::{JobState, StoredJob};
use leasehold::{BackendError, JobQueue, Session};

use super::pages::{List, Pages};
use super::printer::Printer;
use super::rows::{Listed, state_name};
use super::target::Target;
use crate::failure::Failure;
use crate::messages::say;
use crate::spelling::unescaped;

const DEFAULT_LIMIT: usize = 100;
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
    #[arg(long, default_value_t = DEFAULT_LIMIT)]
    limit: usize,
    /// List all jobs, and print them as they are read. A job can appear twice while the queue changes
    #[arg(long, conflicts_with = "limit")]
    all: bool,
}

impl Keys {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let mut found = Found::begin(&self.listing, session).await?;
        let queue = &found.queue.clone();
        match (&self.key, self.sort) {
            (Some(key), _) => found.add(Vec::from_iter(first_job(queue, key).await?)).await?,
            (None, Order::Age) => found.add_list(List::First, |_| true).await?,
            (None, Order::Jobs) if self.listing.all => {
                return Err(Failure::usage(
                    "--sort jobs sorts in memory, so it takes --limit instead of --all",
                ));
            }
            (None, Order::Jobs) => {
                // One job beyond the limit shows that there are more.
                let count = found.limit.saturating_add(1);
                let pages = self.listing.pages(queue, List::First);
                found.add(largest_keys(queue, pages, count).await?).await?;
            }
        }
        found.finish().await
    }
}

impl KeyJobs {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let mut found = Found::begin(&self.listing, session).await?;
        let key = first_job(&found.queue, &self.key).await?.map_or(self.key, |job| job.key);
        found.add_list(List::Key(&key), |_| true).await?;
        found.finish().await
    }
}

impl Failed {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let mut found = Found::begin(&self.listing, session).await?;
        let matches = |job: &StoredJob| {
            self.state.is_empty() || self.state.iter().any(|it| it == state_name(job.state))
        };
        found.add_list(self.key.as_deref().map_or(List::Failed, List::FailedOf), matches).await?;
        if found.count == 0
            && let Some(key) = self.key.as_deref().and_then(unescaped)
        {
            found.add_list(List::FailedOf(&key), matches).await?;
        }
        found.finish().await
    }
}

impl Listing {
    fn pages<'a>(&self, queue: &'a JobQueue, list: List<'a>) -> Pages<'a> {
        Pages::of(queue, list).whole_payloads(self.target.output.is_json())
    }
}

/// The jobs that a listing has found so far.
struct Found<'a> {
    listing: &'a Listing,
    queue: JobQueue,
    printer: Printer<'a>,
    limit: usize,
    /// Includes those beyond the limit.
    count: usize,
}

impl<'a> Found<'a> {
    async fn begin(listing: &'a Listing, session: &Session) -> Result<Self, Failure> {
        let queue = listing.target.open(session)?;
        let limit = if listing.all { limit_of_all(&queue).await? } else { listing.limit };
        let printer = Printer::new(&listing.target.output, listing.all);
        Ok(Self { listing, queue, printer, limit, count: 0 })
    }

    async fn add_list(
        &mut self,
        list: List<'_>,
        matches: impl Fn(&StoredJob) -> bool,
    ) -> Result<(), Failure> {
        let queue = self.queue.clone();
        let mut pages = self.listing.pages(&queue, list);
        while self.count <= self.limit
            && let Some(mut jobs) = pages.next().await?
        {
            jobs.retain(&matches);
            self.add(jobs).await?;
        }
        Ok(())
    }

    async fn add(&mut self, jobs: Vec<StoredJob>) -> Result<(), Failure> {
        let room = self.limit.saturating_sub(self.count);
        self.count += jobs.len();
        let rows = stream::iter(jobs).take(room).map(|job| listed(&self.queue, job));
        // Printing can block, which would let calls in flight time out.
        let rows: Vec<_> = rows.buffered(MAX_CALLS_IN_FLIGHT).collect().await;
        rows.into_iter().try_for_each(|row| self.printer.add(row))
    }

    async fn finish(self) -> Result<u8, Failure> {
        let Self { listing: Listing { target, all, .. }, limit, count, .. } = self;
        let more = count > limit;
        if count == 0 {
            target.hint_if_empty(&self.queue).await;
        } else if more && *all {
            say(format!("the listing ends after {limit} jobs, because new ones keep arriving"));
        } else if more && (limit == DEFAULT_LIMIT || !target.output.is_json()) {
            say(format!(
                "there are more than {limit} jobs; raise --limit or use --all to see them"
            ));
        }
        self.printer.finish(more)
    }
}

/// New jobs may arrive faster than they are printed. They come last, so this leaves ample room for the present ones.
async fn limit_of_all(queue: &JobQueue) -> Result<usize, BackendError> {
    let status = queue.status().await?;
    let ample = 2 * (status.jobs + status.dead_letters) + 10_000;
    Ok(usize::try_from(ample).ok().filter(|_| !status.is_damaged).unwrap_or(usize::MAX))
}

async fn listed(queue: &JobQueue, job: StoredJob) -> Listed {
    let is_abandoned = job.state == JobState::Running && is_abandoned(queue, &job).await;
    Listed { job, is_abandoned }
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
async fn largest_keys(
    queue: &JobQueue,
    mut pages: Pages<'_>,
    count: usize,
) -> Result<Vec<StoredJob>, BackendError> {
    // A key returns on a later page when its first job has finished.
    let keep_largest = |jobs: &mut Vec<StoredJob>| {
        jobs.sort_by(|one, other| one.key.cmp(&other.key));
        jobs.dedup_by(|one, other| one.key == other.key);
        jobs.sort_by_key(|job| Reverse(job.key_jobs));
        jobs.truncate(count);
    };
    // New jobs may arrive faster than the pages are read, but they come last.
    let mut left = queue.status().await?.jobs;
    let mut jobs = Vec::new();
    while left > 0
        && let Some(page) = pages.next().await?
    {
        left = left.saturating_sub(page.len() as u64);
        jobs.extend(page);
        if jobs.len() > count.saturating_add(count / 8) {
            keep_largest(&mut jobs);
        }
    }
    keep_largest(&mut jobs);
    Ok(jobs)
}
