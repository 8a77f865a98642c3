//! Checks the promises that leasehold makes to its users. Each file has the checks of a few promises; `excuses.rs` and
//! `upset.rs` have the exceptions that faults excuse.
//!
//! A multi-lock also times out if its wait ends while the call for a free member is on its way. So the checker notices a wrong
//! "busy" only if the wait was over before that call.

mod absence;
mod backlog;
mod case;
mod cool_down;
mod cost;
mod excuses;
mod full;
mod grace;
mod hand_out;
mod hand_over;
mod healthy;
mod holds;
mod idle;
mod job;
mod job_queue;
mod latch;
mod leftovers;
mod limit;
mod order;
mod quarantine;
mod release;
mod service;
mod session;
mod sharing;
mod tokens;
mod upset;
mod waits;

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;
use tokio::time::Instant;

use crate::lock_state::{Entry, LockState};
use crate::log::Log;
use crate::promises::Tally;
use crate::server::View;
use crate::shared::Shared;
use absence::Departures;
use excuses::Excuses;
pub(crate) use excuses::{AFTERMATH, Reach};
pub(crate) use hand_out::HandedOut;
use holds::Holds;
pub(crate) use holds::{Grant, Hold};
use job::Ticks;
use latch::Latch;
use order::Arrivals;
pub(crate) use release::BeforeRelease;
pub(crate) use sharing::{Arrival, Class};
pub(crate) use upset::Stored;

/// Checks one lock throughout a run. The first broken promise ends the run.
#[derive(Debug, Clone)]
pub(crate) struct Checker {
    log: Log,
    state: Shared<State>,
    tally: Shared<Tally>,
    problem: watch::Sender<Option<String>>,
}

#[derive(Debug, Default)]
struct State {
    holds: Holds,
    /// The state of the lock at the server after the last change.
    lock: LockState,
    /// Whether a fault is changing the data.
    is_upset: bool,
    /// For each owner, the limit of the semaphore when it got its permits.
    limits: BTreeMap<String, u32>,
    /// The highest of those limits for each label. Tasks that pass permits don't know their owners.
    limits_by_label: BTreeMap<String, u32>,
    numbers: limit::Numbers,
    tokens: tokens::Tokens,
    arrivals: Arrivals,
    departures: Departures,
    /// When each request last went from the queue to a hold, by its label.
    handed_over: BTreeMap<String, Instant>,
    /// The ids of all released holds.
    released: BTreeSet<String>,
    /// The ids and labels of the holds that the server has lost, unless a late call has brought them back.
    vanished: BTreeMap<String, String>,
    leftovers: leftovers::Leftovers,
    /// Owners that were detached. Any process may adopt their holds at any time.
    detached: BTreeSet<String>,
    latch: Latch,
    ticks: Ticks,
    queued: job_queue::Queued,
    quarantine: quarantine::Quarantine,
    grace: grace::Grace,
    sharing: sharing::Sharing,
    backlog: backlog::Backlog,
    usage: service::Usage,
    excuses: Excuses,
    /// The waiter that could hold the lock, and since when.
    idle: Option<(String, Instant)>,
    /// The id of the waiter that only waits for a cool-down, and when that ends.
    reminded: Option<(String, Instant)>,
}

/// The [positions](LockState::positions) of the waiters before and after a command.
struct Queues<'a> {
    before: BTreeMap<&'a str, usize>,
    now: BTreeMap<&'a str, usize>,
}

impl Queues<'_> {
    fn has_joined(&self, waiter: &Entry) -> bool {
        !self.before.contains_key(&*waiter.id)
    }

    fn has_left(&self, waiter: &Entry) -> bool {
        !self.now.contains_key(&*waiter.id)
    }
}

impl Checker {
    pub(crate) fn new(log: &Log) -> Self {
        let (state, tally) = Default::default();
        Self { log: log.clone(), state, tally, problem: watch::Sender::new(None) }
    }

    /// Checks the lock after a command has changed the data.
    pub(crate) fn server_changed(&self, lock: LockState, data: &View<'_>) {
        self.keys_expire(data);
        self.latch_changed(data);
        if self.state.lock().is_upset {
            return;
        }
        let mut before = std::mem::take(&mut self.state.lock().lock);
        before.expire(&lock);
        let queues = Queues { before: before.positions(), now: lock.positions() };
        self.check_order(&before, &lock, &queues);
        self.check_absence(&before, &lock, &queues);
        self.check_hand_over(&before, &lock, &queues);
        self.check_pause(&before, &lock);
        self.check_reminder(&lock);
        self.check_released(&before, &lock);
        self.check_given_up(&lock);
        self.check_limit(&lock);
        self.note_taken_away(&lock);
        self.state.lock().follow(&before, lock, data);
    }
}

impl State {
    /// Remembers what later checks need to know about a change.
    fn follow(&mut self, before: &LockState, lock: LockState, data: &View<'_>) {
        // `check_idle` runs only now and then, so it may miss a short hold between two times when the lock was free.
        self.idle.take_if(|_| lock.stuck_waiter().is_none());
        // A hold that was taken away may overlap with the next one, because its client learns of the end later.
        let taken = before.holds.iter().filter(|(_, hold)| lock.taken_away.contains(&hold.id));
        taken.for_each(|(label, _)| self.excuse_overlap(label));
        self.note_holds(&lock);
        let is_new = |(_, hold): &&(String, Entry)| {
            !hold.is_cooling() && before.holds.iter().all(|(_, it)| it.id != hold.id)
        };
        for (label, hold) in lock.holds.iter().filter(is_new) {
            if self.is_reclaim(hold) {
                continue;
            }
            if before.waiters.iter().any(|(_, waiter)| waiter.id == hold.id) {
                self.handed_over.insert(label.clone(), Instant::now());
            }
            let is_first = before.holds.iter().all(|(_, other)| other.owner != hold.owner);
            if is_first {
                self.limits.insert(hold.owner.clone(), lock.limit);
                let highest = self.limits_by_label.entry(label.clone()).or_default();
                *highest = lock.limit.max(*highest);
            }
            // An owner that acquires the lock again keeps its token, but an upgrade makes a new one.
            if is_first || before.holds.iter().all(|(_, other)| other.share != hold.share) {
                self.tokens.granted(label, hold, lock.now_ms);
            } else {
                self.tokens.reentered(label, hold, before);
            }
            self.ticks.hold_began();
        }
        self.ticks.changed(data);
        self.lock = lock;
    }
}
