//! Reads a list of jobs page by page.

use leasehold::queue::{Cursor, Page, StoredJob};
use leasehold::{BackendError, JobQueue};

/// More of a payload than a table shows. With combining marks or joined emoji, a column can take a dozen bytes.
const PREVIEW_BYTES: usize = 768;

#[derive(Clone, Copy)]
pub(super) enum List<'a> {
    First,
    Failed,
    FailedOf(&'a str),
    Key(&'a str),
}

/// Keeps only the start of each payload, unless it is asked for more.
pub(super) struct Pages<'a> {
    queue: &'a JobQueue,
    list: List<'a>,
    after: Option<Cursor>,
    has_ended: bool,
    has_whole_payloads: bool,
}

impl<'a> Pages<'a> {
    pub(super) fn of(queue: &'a JobQueue, list: List<'a>) -> Self {
        Self { queue, list, after: None, has_ended: false, has_whole_payloads: false }
    }

    pub(super) fn whole_payloads(self, has_whole_payloads: bool) -> Self {
        Self { has_whole_payloads, ..self }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<StoredJob>>, BackendError> {
        if self.has_ended {
            return Ok(None);
        }
        let after = self.after.take();
        let parts = |page: Page| (page.jobs, page.next);
        let (mut jobs, next) = match self.list {
            List::First => parts(self.queue.first_jobs(after).await?),
            List::Failed => parts(self.queue.failed_jobs(after).await?),
            List::Key(key) => parts(self.queue.jobs(key, after).await?),
            // Of a key's jobs, only the first can have failed. But its dead letters have no index.
            List::FailedOf(key)
                if after.is_none() && !may_have_dead_letters(self.queue).await? =>
            {
                (Vec::from_iter(failed_first_job(self.queue, key).await?), None)
            }
            List::FailedOf(key) => {
                let (mut jobs, next) = parts(self.queue.failed_jobs(after).await?);
                jobs.retain(|job| job.key == key);
                (jobs, next)
            }
        };
        self.has_ended = next.is_none();
        self.after = next;
        if !self.has_whole_payloads {
            for job in &mut jobs {
                job.payload = job.payload.iter().copied().take(PREVIEW_BYTES).collect();
            }
        }
        Ok(Some(jobs))
    }

    /// All jobs that match.
    pub(super) async fn find(
        mut self,
        matches: impl Fn(&StoredJob) -> bool,
    ) -> Result<Vec<StoredJob>, BackendError> {
        let mut jobs = Vec::new();
        while let Some(page) = self.next().await? {
            jobs.extend(page.into_iter().filter(&matches));
        }
        Ok(jobs)
    }
}

pub(super) async fn failed_first_job(
    queue: &JobQueue,
    key: &str,
) -> Result<Option<StoredJob>, BackendError> {
    Ok(queue.first_job(key).await?.filter(|job| job.error.is_some()))
}

/// A damaged queue may have lost their count.
async fn may_have_dead_letters(queue: &JobQueue) -> Result<bool, BackendError> {
    let status = queue.status().await?;
    Ok(status.dead_letters > 0 || status.is_damaged)
}
