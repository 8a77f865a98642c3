//! Reads a list of jobs page by page.

use leasehold::queue::{Cursor, StoredJob};
use leasehold::{BackendError, JobQueue};

/// More of a payload than a table shows.
const PREVIEW_BYTES: usize = 256;

#[derive(Clone, Copy)]
pub(super) enum List<'a> {
    First,
    Failed,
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
        let mut page = match self.list {
            List::First => self.queue.first_jobs(after).await?,
            List::Failed => self.queue.failed_jobs(after).await?,
            List::Key(key) => self.queue.jobs(key, after).await?,
        };
        self.has_ended = page.next.is_none();
        self.after = page.next;
        if !self.has_whole_payloads {
            for job in &mut page.jobs {
                job.payload = job.payload.iter().copied().take(PREVIEW_BYTES).collect();
            }
        }
        Ok(Some(page.jobs))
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
