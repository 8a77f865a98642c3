//! The table of this session's acquisitions that may still get a reply or a message.
//!
//! An acquisition is one attempt to get a lock, from its first call to its release. Its grant can arrive in a reply, in
//! a Pub/Sub message or in a check (the worker's periodic query about waiters), and can race with a timeout or a
//! shutdown. This table decides those races: every change of phase happens under its mutex, and the first one wins.
//!
//! An acquisition is in this table from before its first call is sent until the server has ended it:
//!
//! ```text
//! begin ──> Waiting ──> Held ──> Ending ──> forgotten
//!              └───────────────────┘
//! ```
//!
//! Only a waiting acquisition can be granted. A grant for any other is ignored: releasing it could end a hold that is
//! in use, and then two callers would hold the lock. There is one way back from `Ending`: the reply to a waiter that
//! leaves the queue may say that it holds. A grant is given back only if Redis has confirmed the end of its waiter: see
//! `finished`.

mod checks;
mod closing;
mod dropped;
mod finished;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::closing::Status;
use self::finished::Finished;
pub(crate) use self::finished::FinishedWaiter;
use super::hold_state::HoldState;
use super::schedule::{Schedule, Timer};
use crate::clock::{Backoff, Moment, Sample, now};
use crate::error::AcquireError;
use crate::event::Events;
use crate::plan::{Calls, Plan};
use crate::sync::Mutex;

/// The worker's decision about a waiting acquisition.
pub(crate) enum Outcome {
    Granted(Arc<HoldState>),
    Refused(AcquireError),
}

/// The acquisition that a message grants the lock to.
pub(crate) enum Grantee {
    Waiting(Arc<Plan>),
    Finished(FinishedWaiter),
}

/// How the worker ends an acquisition on the server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cleanup {
    /// Nobody ever held the lock: the acquisition leaves the queue, and a grant is undone.
    Cancel,
    /// Somebody held the lock, and the caller has learned the result already.
    Release,
    /// The holder dropped the guard, so an event reports a loss of the lock. If `doubtful`, an earlier attempt to
    /// release got no reply, and may be the reason why the lock is not held any more (I7).
    ReleaseAndReport { doubtful: bool },
}

enum AcquisitionPhase {
    Waiting(oneshot::Sender<Outcome>),
    Held(Arc<HoldState>),
    Ending,
}

struct Tracked {
    plan: Arc<Plan>,
    phase: AcquisitionPhase,
    /// The hold that is ending. A new master has to get it back before its release can find it (I30).
    ending: Option<Arc<HoldState>>,
    /// Calls that were sent and got no reply. They may still arrive at the server.
    in_flight: u32,
    /// How a shutdown ends the acquisition if it is still waiting.
    cleanup: Cleanup,
    /// If set, a shutdown does not release the hold, and leaves that to the guard.
    is_spared: bool,
    place: QueuePlace,
    /// The latest time for the first check, as set by a reminder: a message that says when the current hold ends. The
    /// reminder may arrive before the reply to the acquire.
    check_by: Moment,
    /// Something has happened since the last check was sent, so the next one must not give way.
    needs_check: bool,
    /// The acquisition's sequence number among this session's waiters for the lock, while it is queued.
    number: Option<u64>,
    has_queued: bool,
    /// The server's time of the last grant that a message has announced.
    pushed_us: Option<u64>,
    /// Cancelled when the acquisition leaves the table, if a refused acquire waits for that.
    gone: Option<CancellationToken>,
}

impl Tracked {
    fn hold(&self) -> Option<&Arc<HoldState>> {
        if let AcquisitionPhase::Held(state) = &self.phase {
            Some(state)
        } else {
            self.ending.as_ref()
        }
    }

    fn calls(&self) -> Calls {
        if self.in_flight > 0 { Calls::InFlight } else { Calls::Answered }
    }
}

/// What the server has last said about a waiter.
#[derive(Clone, Copy, Default)]
pub(crate) struct QueuePlace {
    /// The number by which Redis sorts the queue. With 0, the next check puts the waiter at the tail.
    pub(crate) ticket: u64,
    /// The server's time at which the lock's first hold ends, or of the next regular check if that is sooner.
    pub(crate) first_end_ms: u64,
    /// The server's time until which a fair lock has promised to wait for this waiter if it is absent, or else 0.
    pub(crate) promised_ms: u64,
    /// When the call was sent. A busy caller may read its reply much later. `None` if no check may skip the waiter, because
    /// it lacks a place or must renew a promise.
    confirmed: Option<Moment>,
    /// It watches for the end of the hold (I25).
    is_first: bool,
}

impl QueuePlace {
    /// The place reported by a call that ran at `time`, and asked the lock to wait `absent_ms` for absent waiters.
    pub(crate) fn new(
        ticket: u64,
        position: u64,
        time: Sample,
        check_ms: u64,
        absent_ms: u64,
    ) -> Self {
        let now_ms = time.server_us / 1000;
        let promised_ms = if absent_ms == 0 { 0 } else { now_ms + absent_ms };
        let confirmed = (absent_ms == 0).then_some(time.sent);
        Self {
            ticket,
            first_end_ms: now_ms + check_ms,
            promised_ms,
            confirmed,
            is_first: position == 0,
        }
    }

    /// Sorts like the queue, so the tail comes last.
    fn rank(self) -> u64 {
        self.ticket.wrapping_sub(1)
    }
}

/// The waiters of this session for one lock, by the [`rank`](QueuePlace::rank) of their places and then by their numbers.
#[derive(Default)]
struct LockWaiters {
    members: BTreeMap<(u64, u64), Uuid>,
    next: u64,
}

#[derive(Default)]
struct AcquisitionTable {
    status: Status,
    tracked: FxHashMap<Uuid, Tracked>,
    waiters_by_lock: HashMap<Arc<[u8]>, LockWaiters>,
    finished: Finished,
    /// For each lock, the latest hold that the worker is releasing.
    dropped: FxHashMap<Arc<[u8]>, Uuid>,
}

impl AcquisitionTable {
    fn move_to(&mut self, uuid: Uuid, place: QueuePlace) {
        let Some(tracked) = self.tracked.get_mut(&uuid) else { return };
        let before = std::mem::replace(&mut tracked.place, place);
        let number = tracked.number.filter(|_| before.ticket != place.ticket);
        if let Some(number) = number
            && let Some(waiters) = self.waiters_by_lock.get_mut(tracked.plan.spec.key())
        {
            waiters.members.remove(&(before.rank(), number));
            waiters.members.insert((place.rank(), number), uuid);
        }
    }
}

/// The backoff after failed checks.
fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(10), Duration::from_millis(200))
}

/// See the module.
pub(crate) struct Acquisitions {
    table: Mutex<AcquisitionTable>,
    schedule: Arc<Schedule>,
    /// Notified when the table becomes empty.
    emptied: Notify,
    /// Cancelled when a shutdown or a drain begins. Roles, periodic jobs and workers stop then.
    pub(crate) stopping: CancellationToken,
    /// Cancelled when acquires are refused, for callers that sleep between two acquisitions.
    pub(crate) closed: CancellationToken,
}

impl Acquisitions {
    pub(crate) fn new(schedule: Arc<Schedule>) -> Self {
        Self {
            table: Mutex::default(),
            schedule,
            emptied: Notify::new(),
            stopping: CancellationToken::new(),
            closed: CancellationToken::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.table.lock().tracked.len()
    }

    /// Adds an acquisition, before its first call is sent. Returns `false` after a shutdown.
    #[must_use]
    pub(crate) fn begin(
        &self,
        plan: &Arc<Plan>,
        waiter: oneshot::Sender<Outcome>,
        cleanup: Cleanup,
    ) -> bool {
        let mut table = self.table.lock();
        let tracked = Tracked {
            plan: plan.clone(),
            phase: AcquisitionPhase::Waiting(waiter),
            ending: None,
            in_flight: 0,
            cleanup,
            is_spared: false,
            place: QueuePlace::default(),
            check_by: Moment::NEVER,
            needs_check: false,
            number: None,
            has_queued: false,
            pushed_us: None,
            gone: None,
        };
        let is_accepted = table.accepts(plan);
        if is_accepted {
            table.tracked.insert(plan.uuid(), tracked);
        }
        is_accepted
    }

    /// Counts a call of the acquisition as in flight. Each resend counts too.
    pub(crate) fn sent(&self, uuid: Uuid) {
        if let Some(tracked) = self.table.lock().tracked.get_mut(&uuid) {
            tracked.in_flight += 1;
        }
    }

    /// A call of the acquisition got a reply, or has certainly not run.
    pub(crate) fn answered(&self, uuid: Uuid) {
        if let Some(tracked) = self.table.lock().tracked.get_mut(&uuid) {
            tracked.in_flight = tracked.in_flight.saturating_sub(1);
        }
    }

    /// The acquisition has joined the server's queue. Its first check is due at `check_at`.
    /// Returns `false` if it must not wait, because the session drains.
    #[must_use]
    pub(crate) fn queued(&self, uuid: Uuid, place: QueuePlace, check_at: Moment) -> bool {
        let mut table = self.table.lock();
        let AcquisitionTable { tracked, waiters_by_lock, status, .. } = &mut *table;
        let Some(tracked) = tracked.get_mut(&uuid) else { return true };
        tracked.has_queued = true;
        if !matches!(tracked.phase, AcquisitionPhase::Waiting(_)) || tracked.number.is_some() {
            return true;
        }
        if *status != Status::Open {
            return false;
        }
        let key = tracked.plan.spec.key();
        let waiters = waiters_by_lock.entry(key.clone()).or_default();
        waiters.members.insert((place.rank(), waiters.next), uuid);
        tracked.place = place;
        tracked.number = Some(waiters.next);
        waiters.next += 1;
        self.schedule.add(Timer::Check(key.clone()), check_at.min(tracked.check_by), backoff);
        true
    }

    /// The plan of an acquisition that can still be granted.
    pub(crate) fn waiting(&self, uuid: Uuid) -> Option<Arc<Plan>> {
        let table = self.table.lock();
        let tracked = table.tracked.get(&uuid)?;
        matches!(tracked.phase, AcquisitionPhase::Waiting(_)).then(|| tracked.plan.clone())
    }

    /// Finds the acquisition for a message about a grant made at `granted_us`. `None` if the message must be ignored.
    pub(crate) fn pushed(&self, uuid: Uuid, granted_us: u64) -> Option<Grantee> {
        let mut table = self.table.lock();
        let Some(tracked) = table.tracked.get_mut(&uuid) else {
            return table.finished.take(uuid, granted_us, now()).map(Grantee::Finished);
        };
        tracked.has_queued = true;
        tracked.pushed_us = Some(granted_us);
        matches!(tracked.phase, AcquisitionPhase::Waiting(_))
            .then(|| Grantee::Waiting(tracked.plan.clone()))
    }

    /// Turns a waiting acquisition into a hold, and returns the channel to notify its waiter. `None` in any other
    /// phase.
    pub(crate) fn grant(
        &self,
        plan: &Arc<Plan>,
        token: u64,
        deadline: Moment,
        events: &Events,
    ) -> Option<(Arc<HoldState>, oneshot::Sender<Outcome>)> {
        let state = Arc::new(HoldState::new(plan.clone(), token, deadline, events.clone()));
        let next = AcquisitionPhase::Held(state.clone());
        let (waiter, _) = self.end_wait(plan.uuid(), next)?;
        Some((state, waiter))
    }

    /// Ends a wait without a grant, and returns the channel to notify its waiter. `None` if the acquisition is not
    /// waiting.
    pub(crate) fn refuse(&self, uuid: Uuid) -> Option<(oneshot::Sender<Outcome>, Calls)> {
        self.end_wait(uuid, AcquisitionPhase::Ending)
    }

    /// A waiter that was leaving the queue becomes a hold. Only the caller that has [refused](Self::refuse) it may do
    /// that, and only before it has sent a release. Returns `false` after a shutdown.
    pub(crate) fn keep(&self, state: &Arc<HoldState>) -> bool {
        let mut table = self.table.lock();
        let is_open = table.status == Status::Open;
        let tracked = table.tracked.get_mut(&state.plan.uuid()).filter(|_| is_open);
        let Some(tracked) = tracked else { return false };
        tracked.phase = AcquisitionPhase::Held(state.clone());
        true
    }

    fn end_wait(
        &self,
        uuid: Uuid,
        next: AcquisitionPhase,
    ) -> Option<(oneshot::Sender<Outcome>, Calls)> {
        match self.advance(uuid, next, |phase| matches!(phase, AcquisitionPhase::Waiting(_)))? {
            (AcquisitionPhase::Waiting(waiter), calls) => Some((waiter, calls)),
            (AcquisitionPhase::Held(_) | AcquisitionPhase::Ending, _) => None,
        }
    }

    /// The state of a hold.
    pub(crate) fn held(&self, uuid: Uuid) -> Option<Arc<HoldState>> {
        match &self.table.lock().tracked.get(&uuid)?.phase {
            AcquisitionPhase::Held(state) => Some(state.clone()),
            AcquisitionPhase::Waiting(_) | AcquisitionPhase::Ending => None,
        }
    }

    /// All holds, also those whose release has no reply yet.
    pub(crate) fn holds(&self) -> Vec<Arc<HoldState>> {
        self.table.lock().tracked.values().filter_map(Tracked::hold).cloned().collect()
    }

    /// Whether one of those [`holds`](Self::holds) has a key that passes `test`.
    pub(crate) fn has_hold(&self, test: impl Fn(&[u8]) -> bool) -> bool {
        let table = self.table.lock();
        table.tracked.values().filter_map(Tracked::hold).any(|hold| test(hold.plan.spec.key()))
    }

    /// Whether the acquisition is ending, or has been forgotten.
    pub(crate) fn has_ended(&self, uuid: Uuid) -> bool {
        self.table
            .lock()
            .tracked
            .get(&uuid)
            .is_none_or(|it| matches!(it.phase, AcquisitionPhase::Ending))
    }

    /// Moves the acquisition to `Ending`. `None` if another task has done so first.
    pub(crate) fn end(&self, uuid: Uuid) -> Option<Calls> {
        let ended = self.advance(uuid, AcquisitionPhase::Ending, |phase| {
            !matches!(phase, AcquisitionPhase::Ending)
        });
        let (before, calls) = ended?;
        if matches!(before, AcquisitionPhase::Held(state) if state.has_collection_deadline()) {
            self.schedule.remove(&Timer::Renew(uuid)); // I3
        }
        Some(calls)
    }

    /// Changes the phase if the current phase passes `is_expected`, and returns the previous phase.
    fn advance(
        &self,
        uuid: Uuid,
        next: AcquisitionPhase,
        is_expected: impl FnOnce(&AcquisitionPhase) -> bool,
    ) -> Option<(AcquisitionPhase, Calls)> {
        let mut table = self.table.lock();
        let tracked = table.tracked.get_mut(&uuid).filter(|it| is_expected(&it.phase))?;
        let before = std::mem::replace(&mut tracked.phase, next);
        if let AcquisitionPhase::Held(state) = &before {
            tracked.ending = Some(state.clone());
        }
        let calls = tracked.calls();
        let plan = tracked.plan.clone();
        self.remove_waiter(&mut table, uuid);
        drop(table);
        plan.end_wait();
        Some((before, calls))
    }

    /// Redis has ended the acquisition, but wants another call for its waiters. No new master may get the hold back (I9).
    pub(crate) fn released(&self, uuid: Uuid) {
        if let Some(tracked) = self.table.lock().tracked.get_mut(&uuid) {
            tracked.ending = None;
        }
    }

    /// Removes an acquisition for which the session has nothing more to do.
    pub(crate) fn forget(&self, uuid: Uuid) {
        self.remove(&mut self.table.lock(), uuid);
    }

    /// Removes an acquisition whose end Redis has confirmed. If it has ever queued, `finished` remembers it.
    pub(crate) fn finish(&self, uuid: Uuid) {
        let mut table = self.table.lock();
        if let Some(tracked) = self.remove(&mut table, uuid).filter(|it| it.has_queued) {
            table.finished.add(uuid, FinishedWaiter::new(&tracked.plan, tracked.pushed_us), now());
        }
    }

    fn remove(&self, table: &mut AcquisitionTable, uuid: Uuid) -> Option<Tracked> {
        self.remove_waiter(table, uuid);
        let removed = table.tracked.remove(&uuid);
        removed.iter().for_each(|tracked| table.note_released(tracked));
        if table.tracked.is_empty() {
            self.emptied.notify_waiters();
        }
        removed
    }

    /// Returns when every acquisition has ended.
    pub(crate) async fn all_ended(&self) {
        let emptied = self.emptied.notified();
        if self.len() > 0 {
            emptied.await;
        }
    }

    /// Up to `limit` waiters for one lock, in ticket order. If Redis has skipped them as absent, a check puts them back
    /// in this order, and the first may get the lock before the others are back.
    pub(crate) fn waiters(&self, key: &Arc<[u8]>, limit: usize) -> Vec<Arc<Plan>> {
        let table = self.table.lock();
        let members = table.waiters_by_lock.get(key).into_iter().flat_map(|it| it.members.values());
        let waiters = members.take(limit).filter_map(|uuid| table.tracked.get(uuid));
        waiters.map(|it| it.plan.clone()).collect()
    }

    /// How many waiters the session has in the queue of one lock.
    pub(crate) fn count_waiters(&self, key: &Arc<[u8]>) -> u32 {
        let count =
            self.table.lock().waiters_by_lock.get(key).map_or(0, |waiters| waiters.members.len());
        count.try_into().unwrap_or(u32::MAX)
    }

    fn remove_waiter(&self, table: &mut AcquisitionTable, uuid: Uuid) {
        let Some(tracked) = table.tracked.get_mut(&uuid) else { return };
        let Some(number) = tracked.number.take() else { return };
        let key = tracked.plan.spec.key();
        let Some(waiters) = table.waiters_by_lock.get_mut(key) else { return };
        waiters.members.remove(&(tracked.place.rank(), number));
        if waiters.members.is_empty()
            && let Some((key, _)) = table.waiters_by_lock.remove_entry(key)
        {
            self.schedule.remove(&Timer::Check(key));
        }
    }
}
