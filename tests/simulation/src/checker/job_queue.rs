//! The jobs of a key run one at a time, in order, and at least once. A job is known by its payload, which is its label.
//!
//! A fault that changes the queue's data, a second primary, or a clock that is set forward excuses every promise but the count
//! of attempts, for the rest of the run. Unless the queue waits for no replica, a failover excuses only exclusion, provided that the former
//! primary could confirm nothing without the new one.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use leasehold_queue::Delivery;
use tokio::time::Instant;

use super::{Checker, Hold, State};
use crate::promises::Promise;

#[derive(Debug, Default)]
pub(super) struct Queued {
    jobs: BTreeMap<String, Job>,
    keys: BTreeMap<String, Key>,
    /// A fault has changed the data of the queue or of its locks, or has set the clock forward.
    is_upset: bool,
    /// A new primary has lacked some of these data, but none that replicas had confirmed.
    lost_unconfirmed: bool,
    /// A failover has not met the conditions of `wait_replicas`.
    had_unconfirmed_failover: bool,
    /// The sum of all steps by which the clock was set back.
    set_back: Duration,
}

#[derive(Debug)]
struct Job {
    pushed: Instant,
    /// How many jobs of its key were acknowledged when its push began.
    behind: usize,
    /// Whether it was added, if its pusher knows.
    is_added: Option<bool>,
    runs: u32,
    failures: u32,
    has_succeeded: bool,
}

#[derive(Debug, Default)]
struct Key {
    acknowledged: Vec<String>,
    last_begun: Option<String>,
    holders: Vec<(String, Weak<dyn Hold>)>,
}

impl State {
    fn has_lost_jobs(&self) -> bool {
        self.queued.is_upset
            || (self.queued.had_unconfirmed_failover && self.excuses.ever_had_two_primaries())
    }

    /// Renewals are not confirmed, so a job that is running can overlap later ones.
    fn has_lost_locks(&self) -> bool {
        self.queued.is_upset
            || self.queued.lost_unconfirmed
            || self.excuses.ever_had_two_primaries()
    }

    fn job(&mut self, label: &str) -> &mut Job {
        self.queued.jobs.get_mut(label).expect("the job was pushed")
    }

    fn key(&mut self, key: &str) -> &mut Key {
        self.queued.keys.entry(key.into()).or_default()
    }
}

impl Checker {
    pub(crate) fn push_begins(&self, key: &str, label: &str) {
        let state = &mut *self.state.lock();
        let behind = state.key(key).acknowledged.len();
        let job = Job {
            pushed: Instant::now(),
            behind,
            is_added: None,
            runs: 0,
            failures: 0,
            has_succeeded: false,
        };
        state.queued.jobs.insert(label.into(), job);
    }

    pub(crate) fn push_ended(&self, key: &str, label: &str, is_added: bool) {
        let state = &mut *self.state.lock();
        state.job(label).is_added = Some(is_added);
        state.key(key).acknowledged.extend(is_added.then(|| label.into()));
    }

    /// A job or other code has got the lock of a key.
    pub(crate) fn key_locked(&self, key: &str, label: &str, hold: Weak<dyn Hold>) {
        let state = &mut *self.state.lock();
        let case = self.case(Promise::JobExclusion).excused_if(state.has_lost_locks());
        let holders = &mut state.key(key).holders;
        holders.push((label.into(), hold));
        holders.retain(|(_, hold)| hold.upgrade().is_some_and(|hold| hold.is_held()));
        case.fails_with(
            (holders.len() > 1).then(|| format!("{label} runs beside {}", holders[0].0)),
        );
    }

    pub(crate) fn job_begins(&self, label: &str, delivery: &Delivery) {
        let state = &mut *self.state.lock();
        let Job { pushed, behind, runs, failures, .. } = *state.job(label);
        state.job(label).runs += 1;
        let previous =
            state.key(delivery.key()).last_begun.replace(label.into()).filter(|it| it != label);
        let Queued { jobs, keys, .. } = &state.queued;
        let mut earlier = keys[delivery.key()].acknowledged[..behind].iter().chain(&previous);
        let problem = match (earlier.find(|it| !jobs[*it].has_succeeded), &previous) {
            (Some(earlier), _) => Some(format!("{label} overtakes {earlier}")),
            (None, Some(later)) if runs > 0 => Some(format!("{label} runs again after {later}")),
            (None, _) => None,
        };
        // Packets stay in flight during a suspend, so a resent push may be more than a minute late, and add a second job.
        let has_own_id = delivery.id() == label;
        let may_be_twice =
            !has_own_id && runs > 0 && !state.excuses.suspended_since(pushed).is_zero();
        self.case(Promise::JobOrder)
            .excused_if(state.has_lost_jobs() || may_be_twice)
            .fails_with(problem);
        let attempt = delivery.attempt();
        self.case(Promise::JobAttempts).fails_if(
            attempt > failures + 1,
            format_args!("{label} is at attempt {attempt} after {failures} failures"),
        );
    }

    pub(crate) fn job_succeeds(&self, label: &str) {
        self.state.lock().job(label).has_succeeded = true;
    }

    pub(crate) fn job_fails(&self, label: &str) {
        self.state.lock().job(label).failures += 1;
    }

    pub(crate) fn queue_upset(
        &self,
        has_changed: bool,
        time_before: Duration,
        time_after: Duration,
    ) {
        let queued = &mut self.state.lock().queued;
        queued.is_upset |= has_changed || time_after > time_before;
        queued.set_back += time_before.saturating_sub(time_after);
    }

    /// I28: if the failover `keeps_confirmed` data, it excuses no job that is lost or starts out of order.
    pub(crate) fn queue_fails_over(&self, keeps_confirmed: bool, promote: impl FnOnce()) {
        let was_upset = self.state.lock().queued.is_upset;
        promote();
        let queued = &mut self.state.lock().queued;
        if keeps_confirmed {
            queued.lost_unconfirmed |= std::mem::replace(&mut queued.is_upset, was_upset);
        } else {
            queued.had_unconfirmed_failover = true;
        }
    }

    /// How much longer keys may wait because the clock was set back.
    pub(crate) fn clock_set_back_by(&self) -> Duration {
        self.state.lock().queued.set_back
    }

    /// The last worker has ended. `left` is a key that never expires.
    pub(crate) fn queue_ended(&self, left: Option<&[u8]>) {
        let state = self.state.lock();
        for (label, job) in &state.queued.jobs {
            let case = self.case(Promise::JobsRun);
            match job.is_added {
                Some(true) => case
                    .excused_if(state.has_lost_jobs())
                    .fails_if(!job.has_succeeded, format_args!("{label} is lost")),
                Some(false) => {
                    case.fails_if(job.runs > 0, format_args!("{label} was refused, but has run"))
                }
                None => {}
            }
        }
        let problem = left.map(|key| format!("{} is left for good", key.escape_ascii()));
        self.case(Promise::QueueEmpties).excused_if(state.has_lost_jobs()).fails_with(problem);
    }
}
