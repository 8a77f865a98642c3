//! The worker's timer queue: its recurring work, and when each part is due.
//!
//! A session may have thousands of leases to renew and waiters to check. They share one ordered set and one sleep, so
//! the worker takes all due timers at once and can batch their calls. Taking a timer yields a `Run`, which schedules the
//! next run when it finishes.
//!
//! - A timer is not due again while it runs. A request to run it earlier is kept until the run finishes.
//! - A run that fails or is dropped is retried with backoff.
//! - A run never brings a removed timer back (I3).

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
use crate::sync::{Mutex, MutexGuard};

/// What the worker does when the timer is due. It recurs until it is removed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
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
impl Hash for Timer {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        static SECRET: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        hasher.write_u64(match self {
            Self::Renew(uuid) => uuid.as_u64_pair().1,
            Self::Check(key) | Self::CheckAll(key) | Self::Look(key) => SECRET.hash_one(key),
        });
    }
}

/// When a timer is due.
type Due = (Moment, u64, Timer);

/// Builds a sort key. Many renewals are due at the same moment, and half a uuid breaks ties faster than a whole `Timer`.
fn due_at(at: Moment, timer: Timer) -> Due {
    (at, if let Timer::Renew(uuid) = timer { uuid.as_u64_pair().0 } else { u64::MAX }, timer)
}

/// One run of a timer, which schedules the next run. If it is dropped without doing so, it counts as failed.
///
/// If the timer is removed and added again meanwhile, this run is stale and schedules nothing.
pub(crate) struct Run {
    pub(crate) timer: Timer,
    /// Since when the timer is due.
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

/// When each timer is due. A timer that was taken is not due until its run schedules it again.
#[derive(Default)]
pub(crate) struct Schedule {
    table: Mutex<TimerTable>,
    /// Wakes the worker when something is due earlier than it expected.
    earlier: Notify,
}

#[derive(Default)]
struct TimerTable {
    entries: FxHashMap<Timer, ScheduledTimer>,
    due: BTreeSet<Due>,
    /// Until when the worker sleeps.
    sleeps_until: Moment,
    /// How many runs have begun, which numbers them.
    runs: u64,
}

struct ScheduledTimer {
    at: Moment,
    /// The number of the run that is under way.
    running: Option<u64>,
    /// Another run was requested by this time, while the timer was running.
    again_by: Moment,
    backoff: Backoff,
}

impl Schedule {
    /// Adds a timer, or brings it forward. `backoff` applies after failed runs.
    pub(crate) fn add(&self, timer: Timer, at: Moment, backoff: impl FnOnce() -> Backoff) {
        let mut table = self.table.lock();
        if let Vacant(place) = table.entries.entry(timer.clone()) {
            place.insert(ScheduledTimer {
                at,
                running: None,
                again_by: Moment::NEVER,
                backoff: backoff(),
            });
            return self.enter(table, timer, at);
        }
        drop(table);
        self.bring_forward(&timer, at);
    }

    /// Adds the timer that renews a hold, and that notices its end.
    pub(crate) fn add_renewal(&self, state: &HoldState, due: Moment) {
        let lease = state.renewal_lease().filter(|lease| !lease.is_zero());
        let lease = lease.unwrap_or(state.plan.options().lease);
        let min_delay = Duration::from_millis(50).min(lease / 16);
        let max_delay = Duration::from_secs(1).min(lease / 6);
        let timer = Timer::Renew(state.plan.uuid());
        self.add(timer, state.next_due(due), || Backoff::new(min_delay, max_delay));
    }

    /// Whether a timer is scheduled or running.
    pub(crate) fn has(&self, timer: &Timer) -> bool {
        self.table.lock().entries.contains_key(timer)
    }

    /// Makes a timer due at `at`, unless it is due earlier.
    pub(crate) fn bring_forward(&self, timer: &Timer, at: Moment) {
        let mut table = self.table.lock();
        let Some(entry) = table.entries.get_mut(timer) else { return };
        if entry.running.is_some() {
            entry.again_by = entry.again_by.min(at);
        } else if at < entry.at {
            self.set(table, timer, at);
        }
    }

    /// Makes all timers due now: messages may have been lost, and so may holds.
    pub(crate) fn make_all_due(&self) {
        let mut table = self.table.lock();
        for entry in table.entries.values_mut() {
            entry.backoff.reset();
        }
        let timers: Vec<_> = table.entries.keys().cloned().collect();
        drop(table);
        for timer in &timers {
            self.bring_forward(timer, now());
        }
    }

    /// Removes a timer. A run that has begun goes on.
    pub(crate) fn remove(&self, timer: &Timer) {
        let mut table = self.table.lock();
        if let Some(entry) = table.entries.remove(timer) {
            table.due.remove(&due_at(entry.at, timer.clone()));
        }
    }

    fn finish(&self, run: &Run, next: impl FnOnce(&mut Backoff) -> Moment) {
        let mut table = self.table.lock();
        let entry = table.entries.get_mut(&run.timer);
        let Some(entry) = entry.filter(|it| it.running == Some(run.number)) else { return };
        entry.running = None;
        let at = next(&mut entry.backoff).min(std::mem::take(&mut entry.again_by));
        self.set(table, &run.timer, at);
    }

    /// Reschedules a timer, and wakes the worker if it would sleep past `at`.
    fn set(&self, mut table: MutexGuard<'_, TimerTable>, timer: &Timer, at: Moment) {
        let Some(entry) = table.entries.get_mut(timer) else { return };
        let before = std::mem::replace(&mut entry.at, at);
        table.due.remove(&due_at(before, timer.clone()));
        self.enter(table, timer.clone(), at);
    }

    fn enter(&self, mut table: MutexGuard<'_, TimerTable>, timer: Timer, at: Moment) {
        table.due.insert(due_at(at, timer));
        if at < table.sleeps_until {
            table.sleeps_until = at;
            drop(table);
            self.earlier.notify_one();
        }
    }

    /// Waits until a timer is due, and takes all due timers.
    ///
    /// # Cancel safety
    /// No timer is lost: there is no await between taking the timers and returning them.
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

    /// Takes the timers that are due, or returns when the next one will be.
    pub(super) fn take_due(self: &Arc<Self>) -> Result<Vec<Run>, Moment> {
        let mut table = self.table.lock();
        let at = now();
        let mut taken = Vec::new();
        while table.due.first().is_some_and(|(first, ..)| *first <= at) {
            let Some((due, _, timer)) = table.due.pop_first() else { break };
            table.runs += 1;
            let number = table.runs;
            if let Some(entry) = table.entries.get_mut(&timer) {
                entry.running = Some(number);
            }
            taken.push(Run { timer, due, number, schedule: self.clone() });
        }
        if !taken.is_empty() {
            return Ok(taken);
        }
        // Keep the wake-up time even if its timer is gone. Otherwise every short hold would wake the worker by scheduling
        // its first renewal.
        let kept = if table.sleeps_until > at { table.sleeps_until } else { Moment::NEVER };
        table.sleeps_until = table.due.first().map_or(kept, |(first, ..)| kept.min(*first));
        Err(table.sleeps_until)
    }

    /// How many holds are renewed or watched until they end.
    pub(crate) fn holds(&self) -> usize {
        self.table.lock().entries.keys().filter(|timer| matches!(timer, Timer::Renew(_))).count()
    }
}
