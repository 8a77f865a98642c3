//! An acquisition is one attempt to get a lock, from its first call to its release. While it has the lock, it is a
//! hold.
//!
//! A [`Plan`] pairs an [`Acquisition`] with the [`Spec`] of its lock, and builds the script calls that acquire, renew
//! and release. It sends nothing. Every call carries the acquisition's unique id, which makes a resend idempotent (I6)
//! and keeps a release from ending another hold (I8). The `Terms` of a call are the session's settings for the scripts.
//!
//! The caller and the worker (the session's background thread) share a plan, so mutable fields are synchronised.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_lua::wire;
use leasehold_lua::{Call, Mode, Terms, WaiterTerms, Words};
use uuid::Uuid;

use super::spec::Spec;
use crate::clock::Moment;
use crate::holder::Trace;
use crate::name::Name;
use crate::options::{LockOptions, whole_ms};
use crate::owner::Owner;
use crate::position::PositionSender;
use crate::random::uuid_and_number;
use crate::sync::Mutex;

/// Identifies a session to the scripts and to operators.
pub(crate) struct Identity {
    /// The channel where the session receives messages.
    pub(crate) inbox: Vec<u8>,
    /// A random id of the session. Unlike `inbox`, it is no secret and may be printed.
    pub(crate) trace: u64,
    pub(crate) host: String,
    pub(crate) pid: u32,
}

/// One attempt to acquire something. Its id is never used again.
///
/// `Debug` shows its trace, not its id (I19).
pub struct Acquisition {
    pub(crate) uuid: Uuid,
    pub(crate) id: Vec<u8>,
    pub(crate) owner: Owner,
    pub(crate) trace: Trace,
    /// Describes this client to operators: host, pid, label and traces. Stored in Redis with the acquisition.
    pub(crate) note: Vec<u8>,
    pub(crate) lease_ms: u64,
    /// Publishes the position in the queue, if the request has a [`Position`](crate::Position).
    pub(crate) position_sender: Option<PositionSender>,
    /// The caller has chosen neither the owner nor the id, and does not watch its queue position. So admission control
    /// may coalesce this acquire with equal ones.
    pub(crate) is_plain: bool,
    /// The acquisition belongs to a [`Place`](crate::Place) that nobody awaits yet.
    is_parked: AtomicBool,
    /// The acquisition has replaced the earlier holds of its owner.
    pub(crate) is_adoption: AtomicBool,
    /// I30: a rival may have had the lock, whatever the server says about this hold from now on.
    is_void: AtomicBool,
    /// The fencing token of a grant that the worker has yet to claim (renew for the first time); 0 if there is none.
    pub(crate) unclaimed_token: AtomicU64,
    /// The latest time at which the hold can end on the server, if that may be after its lease.
    latest_end: Mutex<Option<Moment>>,
    /// Unset until the caller gets a guard, or the acquisition takes over an earlier hold.
    start: OnceLock<HoldStart>,
}

/// The moment from which `hold_at_least` counts.
#[derive(Clone, Copy)]
enum HoldStart {
    /// When the caller got the guard.
    Guard(Moment),
    /// When the server granted the lock. The hold was adopted from an earlier holder, so only the server knows the
    /// time.
    Grant,
}

impl Acquisition {
    /// Creates an acquisition. `uuid` defaults to a random one, and `owner` to the uuid.
    pub(crate) fn new(
        uuid: Option<Uuid>,
        identity: &Identity,
        spec: &Spec,
        owner: Option<&Owner>,
    ) -> Self {
        let (new, trace) = uuid_and_number();
        let uuid = uuid.unwrap_or(new);
        let lease_ms = whole_ms(spec.options.lease);
        let label = &spec.options.label;
        let note = wire::note([trace, identity.trace], identity.pid, &identity.host, label);
        let name = &mut Uuid::encode_buffer();
        let name = uuid.simple().encode_lower(name);
        Self {
            uuid,
            id: wire::acquisition_id(name, lease_ms, spec.share(), &identity.inbox),
            owner: owner.cloned().unwrap_or_else(|| Owner::of(name)),
            trace: Trace(trace),
            note,
            lease_ms,
            position_sender: None,
            is_plain: false,
            is_parked: AtomicBool::new(false),
            is_adoption: AtomicBool::new(false),
            is_void: AtomicBool::new(false),
            unclaimed_token: AtomicU64::new(0),
            latest_end: Mutex::default(),
            start: OnceLock::new(),
        }
    }

    /// The attempt as the scripts know it.
    pub fn wire(&self) -> leasehold_lua::Acquisition<'_> {
        leasehold_lua::Acquisition {
            id: &self.id,
            owner: self.owner.as_str(),
            note: &self.note,
            lease_ms: self.lease_ms,
        }
    }
}

impl fmt::Debug for Acquisition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acquisition").field("trace", &self.trace).finish_non_exhaustive()
    }
}

/// Whether an acquisition still has unanswered calls when it is released or cancelled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Calls {
    Answered,
    /// A call may still reach the server. The release has to leave a tombstone, so that the late call has no effect
    /// (I9).
    InFlight,
}

/// The lock to acquire, and one attempt to do so.
#[derive(Debug)]
pub struct Plan {
    pub(crate) spec: Arc<Spec>,
    pub(crate) acquisition: Acquisition,
}

impl Plan {
    pub(crate) fn uuid(&self) -> Uuid {
        self.acquisition.uuid
    }

    pub(crate) fn name(&self) -> &Name {
        self.spec.name()
    }

    pub(crate) fn options(&self) -> &LockOptions {
        &self.spec.options
    }

    pub(crate) fn is_parked(&self) -> bool {
        self.acquisition.is_parked.load(Ordering::SeqCst)
    }

    pub(crate) fn set_parked(&self, is_parked: bool) {
        self.acquisition.is_parked.store(is_parked, Ordering::SeqCst);
    }

    pub(crate) fn is_void(&self) -> bool {
        self.acquisition.is_void.load(Ordering::Acquire)
    }

    pub(crate) fn make_void(&self) {
        self.acquisition.is_void.store(true, Ordering::Release);
    }

    /// The latest time at which the hold can end on the server, if that may be after its lease.
    pub(crate) fn latest_end(&self) -> Option<Moment> {
        *self.acquisition.latest_end.lock()
    }

    /// Records that a call that is about to be sent may extend the hold until `end`.
    pub(crate) fn may_end_at(&self, end: Moment) {
        let mut latest = self.acquisition.latest_end.lock();
        *latest = latest.max(Some(end));
    }

    /// Records that this hold takes over an earlier hold, which lasts until `end` at the latest. The earlier hold had a
    /// guard, so the new guard does not restart `hold_at_least`.
    pub(crate) fn inherits_end(&self, end: Option<Moment>) {
        *self.acquisition.latest_end.lock() = end;
        self.acquisition.start.get_or_init(|| HoldStart::Grant);
    }

    /// Takes over the start and the latest end of `earlier`, the hold that an upgrade or a downgrade replaces.
    pub(crate) fn continues(&self, earlier: &Self) {
        let start = earlier.acquisition.start.get().copied();
        self.acquisition.start.get_or_init(|| start.unwrap_or(HoldStart::Grant));
        self.inherits_end(earlier.latest_end());
    }

    /// Records when the caller got the guard, unless the hold already has a start.
    pub(crate) fn handed_out(&self, at: Moment) {
        self.acquisition.start.get_or_init(|| HoldStart::Guard(at));
    }

    /// Notifies the request's [`Position`](crate::Position), if any, that the wait is over.
    pub(crate) fn end_wait(&self) {
        if let Some(position_sender) = &self.acquisition.position_sender {
            position_sender.end();
        }
    }

    /// `is_counted` says that the session has stated its number for this semaphore a moment ago.
    pub(crate) fn acquire(&self, mode: Mode, terms: Terms, is_counted: bool) -> Call {
        let Spec { verbs, limit, .. } = *self.spec;
        let verbs = if is_counted { &leasehold_lua::semaphore::COUNTED } else { verbs };
        let terms = WaiterTerms { terms, absent_ms: self.absent_ms(terms), promised_ms: 0 };
        verbs.acquire(self.spec.keys(), limit, self.acquisition.wire(), mode, terms)
    }

    /// How long after this waiter's last call a fair lock keeps its place; 0 without `wait_for_absent`. Includes one
    /// check interval, because the waiter may disconnect just before its next periodic check.
    pub(crate) fn absent_ms(&self, terms: Terms) -> u64 {
        let absence = self.options().absence;
        if absence.is_zero() { 0 } else { whole_ms(absence) + terms.check_ms }
    }

    /// What is left of `hold_at_least`. Zero until the caller has a guard (I9), and for an adopted hold, whose start only
    /// the server knows.
    pub(crate) fn minimum_hold_left(&self) -> Duration {
        let at_least = self.options().hold_at_least;
        match self.acquisition.start.get().filter(|_| !at_least.is_zero()) {
            Some(HoldStart::Guard(at)) => at.plus(at_least).left(),
            Some(HoldStart::Grant) | None => Duration::ZERO,
        }
    }

    /// The call that renews the hold. Redis keeps it for the rest of `hold_at_least` if that is longer than the lease,
    /// so that a crash does not open the lock early. The guard relies only on the lease.
    pub(crate) fn renew(&self, lease_ms: u64) -> Call {
        let lease_ms = lease_ms.max(whole_ms(self.minimum_hold_left()));
        self.spec.verbs.renew(self.spec.keys(), &self.acquisition.id, lease_ms)
    }

    pub(crate) fn renew_in_moving_slot(&self, lease_ms: u64) -> Call {
        let lease_ms = lease_ms.max(whole_ms(self.minimum_hold_left()));
        self.spec.verbs.renew_in_moving_slot(self.spec.keys(), &self.acquisition.id, lease_ms)
    }

    /// A renewal for a migrating cluster slot that has the lock's keys on different nodes. The call names only the key
    /// of the holds, so the hold's note may expire.
    pub(crate) fn renew_without_notes(&self, lease_ms: u64) -> Call {
        let call = self.renew(lease_ms);
        let holds = &*self.spec.keys().holds;
        Call { keys: Words::new().with_all(call.keys.iter().map(|_| holds)), ..call }
    }

    /// The call that leaves the queue, but keeps the lock if it has been granted already.
    pub(crate) fn leave(&self, calls: Calls, terms: Terms) -> Call {
        let spec = &self.spec;
        let id = &self.acquisition.id;
        spec.verbs.leave(spec.keys(), id, calls == Calls::InFlight, terms)
    }

    /// The call that ends the hold. The lock then stays closed for the rest of `hold_at_least`.
    pub(crate) fn release(&self, calls: Calls, terms: Terms) -> Call {
        let spec = &self.spec;
        let at_least = self.options().hold_at_least;
        match self.acquisition.start.get().filter(|_| !at_least.is_zero()) {
            None => self.cancel(calls, terms),
            Some(HoldStart::Grant) => self.end(calls, at_least, terms),
            Some(HoldStart::Guard(_)) => {
                let rest_ms = whole_ms(self.minimum_hold_left());
                let id = &self.acquisition.id;
                let late = calls == Calls::InFlight;
                spec.verbs.release_and_close(spec.keys(), id, late, rest_ms, terms)
            }
        }
    }

    /// The call that ends an acquisition whose caller never got a guard, so `hold_at_least` does not apply.
    pub(crate) fn cancel(&self, calls: Calls, terms: Terms) -> Call {
        self.end(calls, Duration::ZERO, terms)
    }

    fn end(&self, calls: Calls, at_least: Duration, terms: Terms) -> Call {
        let spec = &self.spec;
        let id = &self.acquisition.id;
        spec.verbs.release(spec.keys(), id, calls == Calls::InFlight, whole_ms(at_least), terms)
    }
}
