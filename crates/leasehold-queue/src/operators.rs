//! Inspecting and repairing a queue.

use std::time::Duration;

use leasehold_lua::queue::{ListReply, numbers};
use leasehold_runtime::{BackendError, Owner};

use crate::error::PauseError;
use crate::listing::{Cursor, Page, Status, StoredJob};
use crate::options::{check_duration, millis};
use crate::queue::{JobQueue, check_key};

/// For operators. All of these work on a full server. If one fails or its future is dropped, it may or may not have taken
/// effect, and you can repeat it.
impl JobQueue {
    /// The size and the age of the backlog. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn status(&self) -> Result<Status, BackendError> {
        let reply = self.ask(|calls| calls.status()).await?;
        let [jobs, bytes, keys, blocked_keys, dead_letters, age_us, pause_ms] = numbers(&reply)?;
        let oldest_age = (jobs > 0).then(|| Duration::from_micros(age_us));
        let resumes_in = (pause_ms > 0).then(|| Duration::from_millis(pause_ms));
        Ok(Status { jobs, bytes, keys, blocked_keys, dead_letters, oldest_age, resumes_in })
    }

    /// The first job of `key`; `None` if it has no jobs. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn first_job(&self, key: &str) -> Result<Option<StoredJob>, BackendError> {
        if check_key(key).is_err() {
            return Ok(None);
        }
        let reply = self.ask(|calls| calls.first_job(key)).await?;
        Ok(Page::of(ListReply::decode(&reply)?).jobs.pop())
    }

    /// The first job of each key, oldest first. Pass `None` for the first page, and then [`Page::next`]. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn first_jobs(&self, after: Option<Cursor>) -> Result<Page, BackendError> {
        self.list(false, after).await.map(Page::of)
    }

    /// The jobs that block their keys, are dead letters, or are being retried, in the order of their first failures. Pass
    /// `None` for the first page, and then [`Page::next`]. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn failed_jobs(&self, after: Option<Cursor>) -> Result<Page, BackendError> {
        self.list(true, after).await.map(Page::of)
    }

    /// Lets a failed job run now, with all its attempts. That unblocks its key, or ends its backoff. A dead letter becomes
    /// the last job of its key, even if the queue is full, and its id stays forgotten. One round trip.
    ///
    /// Returns `false` if the job is gone, is running, or has not failed since its last retry.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn retry(&self, job: &StoredJob) -> Result<bool, BackendError> {
        self.resolve(true, &job.key, job.number, &job.id).await
    }

    /// [Retries](Self::retry) every job that has failed so far, and returns how many there were. The dead letters of a key
    /// keep their order among each other. One round trip for each job.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn retry_all(&self) -> Result<u64, BackendError> {
        let mut page = self.list(true, None).await?;
        // A job that fails again returns to the end of the list.
        let began_us = page.now_us;
        let mut retried = 0;
        loop {
            for job in page.jobs.iter().filter(|job| job.listed_us <= began_us) {
                retried += u64::from(self.resolve(true, &job.key, job.number, &job.id).await?);
            }
            match page.next.filter(|(listed_us, _)| *listed_us <= began_us) {
                Some(next) => page = self.list(true, Some(Cursor(next))).await?,
                None => return Ok(retried),
            }
        }
    }

    /// Deletes a failed job, and forgets its id. The next job of its key can run. One round trip.
    ///
    /// Returns `false` if the job is gone, is running, or has not failed since its last retry.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn delete(&self, job: &StoredJob) -> Result<bool, BackendError> {
        self.resolve(false, &job.key, job.number, &job.id).await
    }

    /// Deletes the jobs that `key` has now, forgets their ids, and returns how many there were. Dead letters stay. One round
    /// trip, and one more for every 128 jobs.
    ///
    /// A job that is running goes on, but is not retried. To clear a key between two jobs, hold its [lock](Self::lock).
    /// Until all these jobs are removed, by this call or by workers, [`push_once`](Self::push_once) skips no id of the key.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn clear(&self, key: &str) -> Result<u64, BackendError> {
        let Some(StoredJob { number, key_jobs, .. }) = self.first_job(key).await? else {
            return Ok(0);
        };
        loop {
            let [again] = numbers(&self.ask(|calls| calls.clear(key, number, key_jobs)).await?)?;
            if again == 0 {
                return Ok(key_jobs);
            }
        }
    }

    /// Starts no job in any process for `duration`, or until [`resume`](Self::resume). One round trip.
    ///
    /// Running jobs finish, and pushes still work. Pausing again replaces the end of the pause, even with an earlier one.
    ///
    /// # Errors
    /// * [`Config`](PauseError::Config): `duration` is not 1 ms to 7 days.
    /// * [`Backend`](PauseError::Backend): Redis is unreachable, or refuses the call.
    pub async fn pause(&self, duration: Duration) -> Result<(), PauseError> {
        check_duration("pause", duration)?;
        Ok(self.set_pause(millis(duration)).await?)
    }

    /// Ends a [pause](Self::pause), if there is one. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn resume(&self) -> Result<(), BackendError> {
        self.set_pause(0).await
    }

    async fn list(&self, failed: bool, after: Option<Cursor>) -> Result<ListReply, BackendError> {
        let reply = self.ask(|calls| calls.list(failed, after.as_ref().map(|it| &it.0))).await?;
        Ok(ListReply::decode(&reply)?)
    }

    async fn resolve(
        &self,
        retries: bool,
        key: &str,
        number: u64,
        id: &str,
    ) -> Result<bool, BackendError> {
        let reply = self
            .ask(|calls| calls.resolve(Owner::new().as_str(), retries, key, number, id))
            .await?;
        Ok(numbers(&reply)? == [1])
    }

    async fn set_pause(&self, pause_ms: u64) -> Result<(), BackendError> {
        self.ask(|calls| calls.pause(Owner::new().as_str(), pause_ms)).await.map(drop)
    }
}
