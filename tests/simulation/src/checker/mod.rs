//! Checks the promises that leasehold makes to its users, and records the exceptions that each fault excuses.

mod absence;
mod case;
mod cost;
mod failover;
mod full;
mod hand_out;
mod hand_over;
mod healthy;
mod holds;
mod idle;
mod job;
mod latch;
mod leftovers;
mod limit;
mod order;
mod quarantine;
mod release;
mod session;
mod suspend;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::lock_state::LockState;
use crate::log::Log;
use crate::promises::Tally;
use crate::shared::Shared;
use absence::Departures;
pub(crate) use hand_out::HandedOut;
use healthy::Outages;
pub(crate) use healthy::Reach;
use holds::Holds;
pub(crate) use holds::{Grant, Hold};
use job::Ticks;
use latch::Latch;
use order::Arrivals;
pub(crate) use release::BeforeRelease;

/// Checks one lock throughout a run. The first broken promise ends the run.
#[derive(Debug, Clone)]
pub(crate) struct Checker {
    log: Log,
    state: Shared<State>,
    tally: Shared<Tally>,
    problem: watch::Sender<Option<String>>,
}

#[derive(Debug)]
struct State {
    started: Instant,
    holds: Holds,
    /// The state of the lock at the server after the last change.
    lock: LockState,
    /// For each owner, the limit of the semaphore when it got its permits.
    limits: BTreeMap<String, u32>,
    numbers: limit::Numbers,
    arrivals: Arrivals,
    departures: Departures,
    /// The ids of all released holds.
    released: BTreeSet<String>,
    /// The ids and labels of the holds that the server has lost, unless a late call has brought them back.
    vanished: BTreeMap<String, String>,
    leftovers: leftovers::Leftovers,
    /// Owners that were detached. Any process may adopt their holds at any time.
    detached: BTreeSet<String>,
    /// The labels of requests whose tasks may stop being polled.
    stalling: BTreeSet<String>,
    latch: Latch,
    ticks: Ticks,
    quarantine: quarantine::Quarantine,
    excuses: Excuses,
    free_since: Option<Instant>,
}

/// The exceptions that faults have excused so far.
#[derive(Debug, Clone)]
struct Excuses {
    /// Acquisitions whose holds the server may have forgotten. Other clients may hold the lock at the same time.
    forgotten: BTreeSet<String>,
    /// Whether the server may have lost any data, such as the record of a tick.
    lost_data: bool,
    /// Whether the server has lost the last fencing token. If its clock was also set back, tokens may get smaller.
    lost_token: bool,
    /// The sum of all times by which the server's clock was set back. Leases may last that much longer.
    set_back: Duration,
    /// Whether the server may have forgotten which acquisitions were cancelled or released. A late copy of a call may
    /// then wait for the lock or hold it again.
    lost_marks: bool,
    /// Processes that have died. Their holds and places in the queue stay until they expire.
    dead: Vec<String>,
    /// The start and the end of the last period in which some connection was always silent.
    silence: (Instant, Instant),
    /// Until this time some waiters may be unreachable, so the lock may be free although clients wait for it.
    disturbed_until: Instant,
    /// Until this time some calls may fail, and some holds may be lost.
    unhealthy_until: Instant,
    /// Whether the server has forgotten its scripts, so that calls are sent again.
    lost_scripts: bool,
    /// Which calls and holds these are.
    outages: Outages,
    /// The start and the end of the last period in which the servers were full.
    full: Option<(Instant, Instant)>,
    /// The time and the length of each suspend.
    suspends: Vec<(Instant, Duration)>,
    /// Whether the user lacks a right that the primitive needs.
    lacks_right: bool,
    /// Until this time a former primary answers calls.
    two_primaries_until: Option<Instant>,
    /// Acquisitions that have held the lock at a former primary. Their tokens are unknown to the new one.
    deposed: BTreeSet<String>,
}

/// The time that the lock needs to recover from a fault. An unreachable waiter keeps its place for 10 s, and a grant
/// that its waiter does not confirm lasts 2 s.
pub(crate) const AFTERMATH: Duration = Duration::from_secs(12);

/// The longest lease in a run. If a session cannot reach the server to end a hold, it gives up after this time, because
/// the hold has expired by then.
const LONGEST_LEASE: Duration = Duration::from_secs(30);

impl Checker {
    pub(crate) fn new(log: &Log) -> Self {
        let excuses = Excuses {
            forgotten: BTreeSet::new(),
            lost_data: false,
            lost_token: false,
            set_back: Duration::ZERO,
            lost_marks: false,
            dead: Vec::new(),
            silence: (Instant::now(), Instant::now()),
            disturbed_until: Instant::now(),
            unhealthy_until: Instant::now(),
            lost_scripts: false,
            outages: Outages::new(),
            full: None,
            suspends: Vec::new(),
            lacks_right: false,
            two_primaries_until: None,
            deposed: BTreeSet::new(),
        };
        let state = State {
            started: Instant::now(),
            holds: Holds::default(),
            lock: LockState::default(),
            limits: BTreeMap::new(),
            numbers: limit::Numbers::default(),
            arrivals: Arrivals::default(),
            departures: Departures::default(),
            released: BTreeSet::new(),
            vanished: BTreeMap::new(),
            leftovers: leftovers::Leftovers::default(),
            detached: BTreeSet::new(),
            stalling: BTreeSet::new(),
            latch: Latch::default(),
            ticks: Ticks::default(),
            quarantine: quarantine::Quarantine::default(),
            excuses,
            free_since: None,
        };
        let (log, state) = (log.clone(), Shared::new(state));
        Self { log, state, tally: Shared::default(), problem: watch::Sender::new(None) }
    }

    /// Checks the lock after a command has changed the data.
    pub(crate) fn server_changed(&self, lock: LockState) {
        let mut before = std::mem::take(&mut self.state.lock().lock);
        before.expire(&lock);
        self.check_order(&before, &lock);
        self.check_absence(&before, &lock);
        self.check_hand_over(&before, &lock);
        self.check_released(&before, &lock);
        self.holds_exist(&lock);
        self.check_given_up(&lock);
        self.check_limit(&lock);
        self.note_taken_away(&lock);
        let State { lock: known, limits, excuses, free_since, .. } = &mut *self.state.lock();
        // `check_idle` looks only now and then, so it may miss a short hold between two times when the lock was free.
        free_since.take_if(|_| lock.stuck_waiter().is_none());
        // A hold that was taken away may overlap with the next one, because its client learns of the end later.
        let taken = before.holds.iter().filter(|(_, hold)| lock.taken_away.contains(&hold.id));
        excuses.forgotten.extend(taken.map(|(label, _)| label.clone()));
        let is_new = |owner: &&String| before.holds.iter().all(|(_, hold)| hold.owner != **owner);
        let granted = lock.holds.iter().map(|(_, hold)| &hold.owner).filter(is_new);
        limits.extend(granted.map(|owner| (owner.clone(), lock.limit)));
        *known = lock;
    }
}

/// Each fault calls one of these methods to say what it excuses.
impl Checker {
    /// The server forgets these holds or ends them too early. Other clients may hold the lock at the same time.
    pub(crate) fn excuse_overlap(&self, holders: impl IntoIterator<Item = String>) {
        let excuses = &mut self.state.lock().excuses;
        excuses.forgotten.extend(holders);
        excuses.lost_data = true;
    }

    pub(crate) fn lost_token(&self) {
        self.state.lock().excuses.lost_token = true;
    }

    /// Waiters that earlier faults have left behind keep their places for that much longer.
    pub(crate) fn clock_set_back(&self, from: Duration, by: Duration) {
        let State { excuses, lock, .. } = &mut *self.state.lock();
        lock.reached_ms = lock.reached_ms.max(from.as_millis());
        excuses.set_back += by;
        if Instant::now() < excuses.disturbed_until {
            excuses.disturbed_until += by;
        }
    }

    pub(crate) fn lost_scripts(&self) {
        self.state.lock().excuses.lost_scripts = true;
    }

    pub(crate) fn lost_marks(&self) {
        self.state.lock().excuses.lost_marks = true;
    }

    /// The user lacks a right that the primitive needs, so requests may be refused.
    pub(crate) fn lacks_right(&self) {
        self.state.lock().excuses.lacks_right = true;
    }

    /// A process has died. It releases nothing, and the other clients have to wait until its holds expire.
    pub(crate) fn died(&self, process: &str) {
        self.disturbed(Reach::Client(process), Instant::now());
        self.state.lock().excuses.dead.push(process.to_owned());
    }

    /// A connection is silent for a while. Calls that are sent over it arrive late, perhaps after the server has
    /// forgotten that they were cancelled.
    pub(crate) fn silent_for(&self, reach: Reach<'_>, span: Duration) {
        let now = Instant::now();
        self.disturbed(reach, now + span);
        let excuses = &mut self.state.lock().excuses;
        let (start, end) = excuses.silence;
        let (start, end) = (if end < now { now } else { start }, end.max(now + span));
        excuses.silence = (start, end);
        let length = end - start + excuses.suspended_since(start);
        excuses.lost_marks |= length + Duration::from_secs(1) > LONGEST_LEASE;
    }

    /// Any client may be unreachable for a while.
    pub(crate) fn disturbed_for(&self, span: Duration) {
        self.disturbed(Reach::Everybody, Instant::now() + span);
    }

    /// Some clients are unreachable until this time.
    pub(crate) fn disturbed(&self, reach: Reach<'_>, end: Instant) {
        let excuses = &mut self.state.lock().excuses;
        excuses.disturbed_until = excuses.disturbed_until.max(end + AFTERMATH);
        excuses.unhealthy_until = excuses.unhealthy_until.max(end + AFTERMATH);
        excuses.outages.extend(reach, end + AFTERMATH);
    }

    /// All faults end. Some were meant to end at `planned`, and have lasted until now.
    pub(crate) fn repaired(&self, planned: Instant) {
        let (excuses, end) = (&mut self.state.lock().excuses, Instant::now() + AFTERMATH);
        let ends = [&mut excuses.disturbed_until, &mut excuses.unhealthy_until];
        for known in ends.into_iter().chain(excuses.outages.ends()) {
            if *known >= planned + AFTERMATH {
                *known = end.max(*known);
            }
        }
    }

    /// Some clients miss messages, but their calls still reach the server.
    pub(crate) fn messages_lost(&self) {
        let excuses = &mut self.state.lock().excuses;
        excuses.disturbed_until = excuses.disturbed_until.max(Instant::now() + AFTERMATH);
    }

    /// The task of a request may stop being polled. This excuses only that the request itself overlooks a free lock.
    pub(crate) fn may_stall(&self, label: &str) {
        self.state.lock().stalling.insert(label.to_owned());
    }
}
