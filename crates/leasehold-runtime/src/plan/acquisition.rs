//! One attempt to acquire something, and the calls that belong to it.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_lua::wire;
use leasehold_lua::{Call, Mode, Terms, Words, fair};
use uuid::Uuid;

use super::spec::Spec;
use crate::clock::Moment;
use crate::holder::Trace;
use crate::mutex::Mutex;
use crate::name::Name;
use crate::options::{LockOptions, whole_ms};
use crate::owner::Owner;
use crate::position::Seat;
use crate::random::uuid_and_number;

/// How a session presents itself to others.
pub(crate) struct Identity {
    /// The channel where the session receives messages.
    pub(crate) inbox: Vec<u8>,
    /// A random number that may be printed.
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
    pub(crate) note: Vec<u8>,
    pub(crate) lease_ms: u64,
    /// Publishes the position in the queue, if the request has a [`Position`](crate::Position).
    pub(crate) seat: Option<Seat>,
    /// Its caller has chosen neither its owner nor its id, and does not watch its position. So an equal one will do.
    pub(crate) is_plain: bool,
    /// It belongs to a [`Place`](crate::Place) that nobody awaits yet.
    is_parked: AtomicBool,
    /// The token of a grant that the worker has yet to claim; 0 if there is none.
    pub(crate) unclaimed_token: AtomicU64,
    /// The latest time at which the hold can end on the server, if that may be after its lease.
    latest_end: Mutex<Option<Moment>>,
    /// Empty as long as nobody has held the lock.
    start: OnceLock<HoldStart>,
}

/// The moment from which `hold_at_least` counts.
#[derive(Clone, Copy)]
enum HoldStart {
    /// The caller got the guard then.
    Guard(Moment),
    /// The hold was adopted, and only the server knows when it began.
    Grant,
}

impl Acquisition {
    /// An attempt with this uuid and for this owner, or with new ones.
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
            seat: None,
            is_plain: false,
            is_parked: AtomicBool::new(false),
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

/// What has become of the earlier calls of an acquisition that ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Calls {
    Answered,
    /// One may still arrive at the server, and must then find that it is too late.
    UnderWay,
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

    /// The latest time at which the hold can end on the server, if that may be after its lease.
    pub(crate) fn latest_end(&self) -> Option<Moment> {
        *self.acquisition.latest_end.lock()
    }

    /// A call that is about to be sent may make the hold last until `end`.
    pub(crate) fn may_end_at(&self, end: Moment) {
        let mut latest = self.acquisition.latest_end.lock();
        *latest = latest.max(Some(end));
    }

    /// The hold continues another one, and ends when that one would have. Somebody has had a guard for it already.
    pub(crate) fn inherits_end(&self, end: Option<Moment>) {
        *self.acquisition.latest_end.lock() = end;
        self.acquisition.start.get_or_init(|| HoldStart::Grant);
    }

    /// The hold continues one of this session, whose guard and end still count.
    pub(crate) fn continues(&self, earlier: &Self) {
        let start = earlier.acquisition.start.get().copied();
        self.acquisition.start.get_or_init(|| start.unwrap_or(HoldStart::Grant));
        self.inherits_end(earlier.latest_end());
    }

    /// The caller gets the guard. Only the first guard counts.
    pub(crate) fn handed_out(&self, at: Moment) {
        self.acquisition.start.get_or_init(|| HoldStart::Guard(at));
    }

    /// Its [`Position`](crate::Position) shows that the wait is over.
    pub(crate) fn end_wait(&self) {
        if let Some(seat) = &self.acquisition.seat {
            seat.end();
        }
    }

    pub(crate) fn acquire(&self, mode: Mode, terms: Terms) -> Call {
        let Spec { verbs, limit, .. } = *self.spec;
        let (keys, acquisition) = (self.spec.keys(), self.acquisition.wire());
        match self.absent_ms(terms) {
            0 => verbs.acquire(keys, limit, acquisition, mode, terms),
            absent_ms => fair::acquire_patiently(keys, acquisition, mode, terms, absent_ms),
        }
    }

    /// How long after a call the lock waits for this waiter if it is absent; 0 if it does not. An absence may begin
    /// just before the next check.
    pub(crate) fn absent_ms(&self, terms: Terms) -> u64 {
        let absence = self.options().absence;
        if absence.is_zero() { 0 } else { whole_ms(absence) + terms.check_ms }
    }

    pub(crate) fn renew(&self, lease_ms: u64) -> Call {
        self.spec.verbs.renew(self.spec.keys(), &self.acquisition.id, lease_ms)
    }

    pub(crate) fn renew_in_moving_slot(&self, lease_ms: u64) -> Call {
        self.spec.verbs.renew_in_moving_slot(self.spec.keys(), &self.acquisition.id, lease_ms)
    }

    /// For a slot that has moved only in part. It names no key but the holds, so the hold may lose its note.
    pub(crate) fn renew_without_notes(&self, lease_ms: u64) -> Call {
        let (call, holds) = (self.renew(lease_ms), &*self.spec.keys().holds);
        Call { keys: Words::new().with_all(call.keys.iter().map(|_| holds)), ..call }
    }

    /// Leaves the queue, unless the lock has been granted already.
    pub(crate) fn leave(&self, calls: Calls, terms: Terms) -> Call {
        let (spec, id) = (&self.spec, &self.acquisition.id);
        spec.verbs.leave(spec.keys(), id, calls == Calls::UnderWay, terms)
    }

    /// Ends the hold.
    pub(crate) fn release(&self, calls: Calls, terms: Terms) -> Call {
        let (spec, at_least) = (&self.spec, self.options().hold_at_least);
        match self.acquisition.start.get().filter(|_| !at_least.is_zero()) {
            None => self.cancel(calls, terms),
            Some(HoldStart::Grant) => self.end(calls, at_least, terms),
            Some(HoldStart::Guard(at)) => {
                let rest_ms = whole_ms(at.plus(at_least).left());
                let (id, late) = (&self.acquisition.id, calls == Calls::UnderWay);
                spec.verbs.release_and_close(spec.keys(), id, late, rest_ms, terms)
            }
        }
    }

    /// Ends an acquisition that nobody ever held: it leaves the queue, and `hold_at_least` does not apply.
    pub(crate) fn cancel(&self, calls: Calls, terms: Terms) -> Call {
        self.end(calls, Duration::ZERO, terms)
    }

    fn end(&self, calls: Calls, at_least: Duration, terms: Terms) -> Call {
        let (spec, id) = (&self.spec, &self.acquisition.id);
        spec.verbs.release(spec.keys(), id, calls == Calls::UnderWay, whole_ms(at_least), terms)
    }
}
