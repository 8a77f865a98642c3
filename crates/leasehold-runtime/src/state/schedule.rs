//! The worker's timer queue: its recurring jobs, and when each is due.
//!
//! A session may have thousands of leases to renew and waiters to check. They share one ordered set and one timer, so
//! the worker takes all due jobs at once and can batch their calls. Taking a job yields a `Run`, which schedules the
//! next run when it finishes.
//!
//! - A job is not due again while it runs. A request to run it earlier is kept until the run finishes.
//! - A run that fails or is dropped is retried with backoff.
//! - A run never brings a removed job back (I3).

use std::collections::BTreeSet;
use std::collections::hash_map::Entry::Vacant;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::sync::Notify;
use uuid::Uuid;

use super::hold_state::HoldState;
use crate::clock::{Backoff, Moment, now, sleep_towards};
use crate::mutex::{Mutex, MutexGuard};

/// A job that the worker repeats until it is removed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    /// Renew this hold, or notice that it has ended.
    Renew(Uuid),
    /// Ask the server what became of the first waiters for this lock.
    Check(Arc<[u8]>),
    /// Check all waiters for this lock, while there are more than `Check` covers.
    CheckAll(Arc<[u8]>),
    /// Poll the state of this topic, such as a latch.
    Look(Arc<[u8]>),
}

/// A uuid is random, so it needs no costly hash. Lock keys come from users, so they get a collision-resistant hash.
impl Hash for Job {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        static SECRET: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        hasher.write_u64(match self {
            Self::Renew(uuid) => uuid.as_u64_pair().1,
            Self::Check(key) | Self::CheckAll(key) | Self::Look(key) => SECRET.hash_one(key),
        });
    }
}

/// When a job is due.
type Due = (Moment, u64, Job);

/// Builds a sort key. Many renewals are due at the same moment, and half a uuid breaks ties faster than a whole `Job`.
fn due_at(at: Moment, job: Job) -> Due {
    (at, if let Job::Renew(uuid) = job { uuid.as_u64_pair().0 } else { u64::MAX }, job)
}

/// One run of a job, which schedules the next run. If it is dropped without doing so, it counts as failed.
///
/// If the job is removed and added again meanwhile, this run is stale and schedules nothing.
pub(crate) struct Run {
    pub(crate) job: Job,
    /// Since when the job is due.
    pub(crate) due: Moment,
    number: u64,
    schedule: Arc<Schedule>,
}

impl Run {
    /// The run has succeeded. The next one is due at `at`, or earlier if that was requested meanwhile.
    pub(crate) fn next_at(&self, at: Moment) {
        self.schedule.finish(self, |backoff| {
            backoff.reset();
            at
        });
    }

    /// Schedules a retry with backoff, no later than `latest`.
    pub(crate) fn next_soon(&self, latest: Moment) {
        self.schedule.finish(self, |backoff| now().plus(backoff.next_delay()).min(latest));
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.next_soon(Moment::NEVER);
    }
}

/// When each job is due. A job that was taken is not due until its run schedules it again.
#[derive(Default)]
pub(crate) struct Schedule {
    table: Mutex<JobTable>,
    /// Wakes the worker when something is due earlier than it expected.
    earlier: Notify,
}

#[derive(Default)]
struct JobTable {
    entries: FxHashMap<Job, ScheduledJob>,
    due: BTreeSet<Due>,
    /// Until when the worker sleeps.
    sleeps_until: Moment,
    /// How many runs have begun, which numbers them.
    runs: u64,
}

struct ScheduledJob {
    at: Moment,
    /// The number of the run that is under way.
    running: Option<u64>,
    /// Another run was requested by this time, while the job was running.
    again_by: Moment,
    backoff: Backoff,
}

impl Schedule {
    /// Adds a job, or brings it forward. `backoff` applies after failed runs.
    pub(crate) fn add(&self, job: Job, at: Moment, backoff: impl FnOnce() -> Backoff) {
        let mut table = self.table.lock();
        if let Vacant(place) = table.entries.entry(job.clone()) {
            place.insert(ScheduledJob {
                at,
                running: None,
                again_by: Moment::NEVER,
                backoff: backoff(),
            });
            return self.enter(table, job, at);
        }
        drop(table);
        self.bring_forward(&job, at);
    }

    /// Adds the job that renews a hold, and that notices its end.
    pub(crate) fn add_renewal(&self, state: &HoldState, due: Moment) {
        let lease = state.renewal_lease().filter(|lease| !lease.is_zero());
        let lease = lease.unwrap_or(state.plan.options().lease);
        let min_delay = Duration::from_millis(50).min(lease / 16);
        let max_delay = Duration::from_secs(1).min(lease / 6);
        let job = Job::Renew(state.plan.uuid());
        self.add(job, state.next_due(due), || Backoff::new(min_delay, max_delay));
    }

    /// Whether a job is scheduled or running.
    pub(crate) fn has(&self, job: &Job) -> bool {
        self.table.lock().entries.contains_key(job)
    }

    /// Makes a job due at `at`, unless it is due earlier.
    pub(crate) fn bring_forward(&self, job: &Job, at: Moment) {
        let mut table = self.table.lock();
        let Some(entry) = table.entries.get_mut(job) else { return };
        if entry.running.is_some() {
            entry.again_by = entry.again_by.min(at);
        } else if at < entry.at {
            self.set(table, job, at);
        }
    }

    /// Makes all jobs due now: messages may have been lost, and so may holds.
    pub(crate) fn make_all_due(&self) {
        let mut table = self.table.lock();
        for entry in table.entries.values_mut() {
            entry.backoff.reset();
        }
        let jobs: Vec<_> = table.entries.keys().cloned().collect();
        drop(table);
        for job in &jobs {
            self.bring_forward(job, now());
        }
    }

    /// Removes a job. A run that has begun goes on.
    pub(crate) fn remove(&self, job: &Job) {
        let mut table = self.table.lock();
        if let Some(entry) = table.entries.remove(job) {
            table.due.remove(&due_at(entry.at, job.clone()));
        }
    }

    fn finish(&self, run: &Run, next: impl FnOnce(&mut Backoff) -> Moment) {
        let mut table = self.table.lock();
        let entry = table.entries.get_mut(&run.job);
        let Some(entry) = entry.filter(|it| it.running == Some(run.number)) else { return };
        entry.running = None;
        let at = next(&mut entry.backoff).min(std::mem::take(&mut entry.again_by));
        self.set(table, &run.job, at);
    }

    /// Reschedules a job, and wakes the worker if it would sleep past `at`.
    fn set(&self, mut table: MutexGuard<'_, JobTable>, job: &Job, at: Moment) {
        let Some(entry) = table.entries.get_mut(job) else { return };
        let before = std::mem::replace(&mut entry.at, at);
        table.due.remove(&due_at(before, job.clone()));
        self.enter(table, job.clone(), at);
    }

    fn enter(&self, mut table: MutexGuard<'_, JobTable>, job: Job, at: Moment) {
        table.due.insert(due_at(at, job));
        if at < table.sleeps_until {
            table.sleeps_until = at;
            drop(table);
            self.earlier.notify_one();
        }
    }

    /// Waits until a job is due, and takes all due jobs.
    ///
    /// # Cancel safety
    /// No job is lost: there is no await between taking the jobs and returning them.
    pub(crate) async fn due(self: &Arc<Self>) -> Vec<Run> {
        loop {
            let next = match self.take_due() {
                Ok(due) => return due,
                Err(next) => next,
            };
            tokio::select! {
                () = sleep_towards(next) => {}
                () = self.earlier.notified() => {}
            }
        }
    }

    /// Takes the jobs that are due, or returns when the next one will be.
    pub(super) fn take_due(self: &Arc<Self>) -> Result<Vec<Run>, Moment> {
        let mut table = self.table.lock();
        let at = now();
        let mut taken = Vec::new();
        while table.due.first().is_some_and(|(first, ..)| *first <= at) {
            let Some((due, _, job)) = table.due.pop_first() else { break };
            table.runs += 1;
            let number = table.runs;
            if let Some(entry) = table.entries.get_mut(&job) {
                entry.running = Some(number);
            }
            taken.push(Run { job, due, number, schedule: self.clone() });
        }
        if !taken.is_empty() {
            return Ok(taken);
        }
        // Keep the wake-up time even if its job is gone. Otherwise every short hold would wake the worker by scheduling
        // its first renewal.
        let kept = if table.sleeps_until > at { table.sleeps_until } else { Moment::NEVER };
        table.sleeps_until = table.due.first().map_or(kept, |(first, ..)| kept.min(*first));
        Err(table.sleeps_until)
    }

    /// How many holds are renewed or watched until they end.
    pub(crate) fn holds(&self) -> usize {
        self.table.lock().entries.keys().filter(|job| matches!(job, Job::Renew(_))).count()
    }
}
