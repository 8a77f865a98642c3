//! Inspecting and pausing a queue, and acting on its jobs.
//!
//! `queue/resolve` retries, deletes or skips a job. This script and `queue/pause` store their answers in `:seen`.
//!
//! `queue/clear` gets the range of numbers that the client has read before, so a late call spares later pushes. It marks the
//! whole range as cleared, removes a bounded part, and makes the key due, which ends any claim or block. If the client stops
//! repeating the call, claims remove the rest. Until then, pushes to that key skip no id.
//!
//! A job that is deleted, cleared or dead removes its id from `:seen`, unless the score shows that a later job has it.

use std::time::Duration;

use leasehold_lua::queue::{Action, ListReply, numbers};
use leasehold_runtime::BackendError;
use leasehold_runtime::engine::new_id;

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
        let [jobs, bytes, keys, blocked_keys, dead_letters, age_us, pause_ms, wait_us, damaged] =
            numbers(&reply)?;
        let oldest_age = (jobs > 0).then(|| Duration::from_micros(age_us));
        let resumes_in = (pause_ms > 0).then(|| Duration::from_millis(pause_ms));
        let slot_wait = (wait_us > 0).then(|| Duration::from_micros(wait_us));
        Ok(Status {
            jobs,
            bytes,
            keys,
            blocked_keys,
            dead_letters,
            oldest_age,
            resumes_in,
            slot_wait,
            is_damaged: damaged == 1,
        })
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

    /// The jobs of `key` in their order, without its dead letters. Pass `None` for the first page, and then [`Page::next`].
    /// One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn jobs(&self, key: &str, after: Option<Cursor>) -> Result<Page, BackendError> {
        if check_key(key).is_err() {
            return Ok(Page { jobs: Vec::new(), next: None });
        }
        let after = after.map_or(0, |Cursor((number, _))| number);
        let reply = self.ask(|calls| calls.jobs(key, after)).await?;
        Ok(Page::of(ListReply::decode(&reply)?))
    }

    /// The first job of each key, oldest first. Pass `None` for the first page, and then [`Page::next`]. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn first_jobs(&self, after: Option<Cursor>) -> Result<Page, BackendError> {
        self.list(List::First, after).await.map(Page::of)
    }

    /// The jobs that block their keys, are dead letters, or are being retried, in the order of their first failures. Pass
    /// `None` for the first page, and then [`Page::next`]. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn failed_jobs(&self, after: Option<Cursor>) -> Result<Page, BackendError> {
        self.list(List::Failed, after).await.map(Page::of)
    }

    /// Lets a failed job run now, with all its attempts. That unblocks its key, or ends its backoff. A dead letter becomes
    /// the last job of its key, even if the queue is full, and its id stays forgotten. One round trip.
    ///
    /// Returns `false` if the job is gone, is running, or has not failed since its last retry.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn retry(&self, job: &StoredJob) -> Result<bool, BackendError> {
        self.resolve(Action::Retry, job).await
    }

    /// [Retries](Self::retry) every job that has failed so far, and returns how many there were. The dead letters of a key
    /// keep their order among each other. One round trip for each job.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn retry_all(&self) -> Result<u64, BackendError> {
        self.resolve_all(Action::Retry, List::Failed, |_| true).await
    }

    /// Forgets the crashes of a [suspect](StoredJob::is_suspect), so that it runs beside other suspects again. Do this if you
    /// know that it has not caused them. One round trip.
    ///
    /// Returns `false` if the job is gone, or is not a suspect.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn release_suspect(&self, job: &StoredJob) -> Result<bool, BackendError> {
        self.resolve(Action::Release, job).await
    }

    /// [Releases](Self::release_suspect) all suspects, and returns how many there were. It reads all pages of
    /// [`first_jobs`](Self::first_jobs), and takes one more round trip for each suspect.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn release_suspects(&self) -> Result<u64, BackendError> {
        self.resolve_all(Action::Release, List::First, StoredJob::is_suspect).await
    }

    /// Deletes a failed job, and forgets its id. The next job of its key can run. One round trip.
    ///
    /// Returns `false` if the job is gone, is running, or has not failed since its last retry.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn delete(&self, job: &StoredJob) -> Result<bool, BackendError> {
        self.resolve(Action::Delete, job).await
    }

    /// Deletes the first job of a key and forgets its id, even if it has not failed or is running. One round trip.
    ///
    /// **A run goes on**, and the next job waits until that run has released or lost the key's [lock](Self::lock). To remove
    /// a job that hangs, [pause](Self::pause) the queue, skip the job, end its run, confirm that it has stopped, and
    /// resume. Releasing the lock by force cancels a handler's future, but does not stop blocking work.
    ///
    /// Returns `false` unless the job is the first of its key.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn skip(&self, job: &StoredJob) -> Result<bool, BackendError> {
        self.resolve(Action::Skip, job).await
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

    async fn list(&self, list: List, after: Option<Cursor>) -> Result<ListReply, BackendError> {
        let after = after.as_ref().map(|it| &it.0);
        let reply = self.ask(|calls| calls.list(list == List::Failed, after)).await?;
        Ok(ListReply::decode(&reply)?)
    }

    async fn resolve(&self, action: Action, job: &StoredJob) -> Result<bool, BackendError> {
        let call_id = new_id();
        let reply = self
            .ask(|calls| calls.resolve(&call_id, action, &job.key, job.number, &job.id))
            .await?;
        Ok(numbers(&reply)? == [1])
    }

    /// Acts on the matching jobs that a list has now, and returns how many it has changed. Later jobs are left out, because
    /// they may arrive faster than this reads them.
    async fn resolve_all(
        &self,
        action: Action,
        list: List,
        matches: fn(&StoredJob) -> bool,
    ) -> Result<u64, BackendError> {
        let mut page = self.list(list, None).await?;
        let began_us = page.now_us;
        let mut changed = 0;
        loop {
            for listed in page.jobs.into_iter().filter(|job| job.listed_us <= began_us) {
                let job = StoredJob::of(listed, page.now_us);
                if matches(&job) && self.resolve(action, &job).await? {
                    changed += 1;
                }
            }
            match page.next.filter(|(listed_us, _)| *listed_us <= began_us) {
                Some(next) => page = self.list(list, Some(Cursor(next))).await?,
                None => return Ok(changed),
            }
        }
    }

    async fn set_pause(&self, pause_ms: u64) -> Result<(), BackendError> {
        self.ask(|calls| calls.pause(&new_id(), pause_ms)).await.map(drop)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum List {
    First,
    Failed,
}
