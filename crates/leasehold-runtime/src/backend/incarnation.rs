//! Which *incarnation* of a master an address leads to, and how far its grace has come (I30). It does no I/O.
//!
//! A master that has restarted or was promoted is a new incarnation, and may have forgotten holds. Greetings reveal it. The
//! session then goes through the [`Phase`]s, and `worker/grace.rs` does the work that ends them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_lua::grace::{Effect, Greeted, Greeting, ROLL_CALL_MS, Wish};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::address::Address;
use super::failure::Failure;
use super::shards::{Anchor, Shard, Shards};
use crate::clock::{Moment, now};
use crate::error::BackendError;
use crate::sync::Mutex;

/// During a grace, the worker repeats the greeting this often, because other sessions may prolong or waive it.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// While the session reclaims, each greeting prolongs the grace. It may have to wait behind the reclaims.
const PROLONGING_INTERVAL: Duration = Duration::from_millis(100);

/// Only so recent a greeting holds calls back. Later calls find out for themselves, so that an outage shows as one.
const MAX_GREETING_AGE: Duration = Duration::from_secs(1);

/// The first greeting after this long ends the grace, so calls are held back for at most 10 s in a row.
const PATIENCE: Duration = Duration::from_millis(9_400);

const MAX_FORMER_IDS: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The session puts its holds back. Until then, no other call may find them missing.
    Reclaiming,
    /// Other sessions may still do so.
    Waiting,
    Open,
}

impl Phase {
    pub(super) fn holds_back(self, effect: Effect) -> bool {
        match effect {
            Effect::Reads | Effect::Reclaims => false,
            Effect::Writes | Effect::Serves => self == Self::Reclaiming,
            Effect::Grants => self != Self::Open,
        }
    }
}

/// The session has come to an incarnation with holds that another one has confirmed.
#[derive(Clone)]
pub(crate) struct Arrival {
    /// Tells the arrivals at one address apart.
    pub(crate) number: u64,
    pub(crate) shard: Arc<Shard>,
    pub(crate) anchor: Anchor,
    /// When the session let calls pass again. Later holds come from this incarnation.
    pub(crate) settled: Moment,
    /// A rival may have had the locks of the earlier holds: a master that this session has missed has granted locks, or
    /// this one did before the holds were back.
    pub(crate) is_void: bool,
    is_reclaiming: bool,
    is_waived: bool,
    /// The server's time at which a reclaim last put a hold back, or 0.
    restored_ms: u64,
}

#[derive(Default)]
struct State {
    /// Connections note this number when they are greeted. Those with one below `valid_from` lead to a former master.
    number: u64,
    valid_from: u64,
    former_ids: VecDeque<Vec<u8>>,
    latest: Greeted,
    /// The server and its shard, and when the latest greeting was sent and answered.
    contact: Option<Contact>,
    arrival: Option<Arrival>,
    /// The grace follows a restart or a failover, and is no mere roll call.
    is_long: bool,
    why_no_grace: Option<BackendError>,
}

/// A greeting that was answered.
pub(super) struct Contact {
    pub(super) server: Address,
    pub(super) shard: Arc<Shard>,
    pub(super) sent: Moment,
    pub(super) answered: Moment,
}

impl State {
    fn phase(&self) -> Phase {
        match &self.arrival {
            Some(arrival) if arrival.is_reclaiming => Phase::Reclaiming,
            _ if self.latest.left_ms > 0 => Phase::Waiting,
            _ => Phase::Open,
        }
    }

    fn answered(&self) -> Moment {
        self.contact.as_ref().map_or(Moment::FIRST, |contact| contact.answered)
    }

    /// For how long calls have been held back since the latest greeting.
    fn held_back(&self) -> Duration {
        let span = now().since(self.answered()).min(MAX_GREETING_AGE);
        if self.phase() == Phase::Open { Duration::ZERO } else { span }
    }

    /// A balancer may alternate between two masters. So only an id that is new to the session outdates its connections.
    fn begin(&mut self, id: &[u8], shard: &Arc<Shard>, anchor: Option<Anchor>) {
        self.former_ids.truncate(MAX_FORMER_IDS);
        self.former_ids.push_front(self.latest.id.clone());
        self.number += 1;
        if !self.former_ids.iter().any(|former| former == id) {
            self.valid_from = self.number;
        }
        self.arrival = anchor.map(|anchor| Arrival {
            number: self.number,
            shard: shard.clone(),
            anchor,
            settled: Moment::NEVER,
            is_void: false,
            is_reclaiming: true,
            is_waived: false,
            restored_ms: 0,
        });
    }
}

/// See the module.
pub(crate) struct Incarnation {
    /// Connections with at least this number may carry any call.
    clear_from: AtomicU64,
    state: Mutex<State>,
    /// Notified when the phase changes, or the arrival.
    pub(crate) changed: Notify,
}

impl Default for Incarnation {
    fn default() -> Self {
        Self { clear_from: AtomicU64::new(1), state: Mutex::default(), changed: Notify::new() }
    }
}

impl Incarnation {
    pub(super) fn is_clear(&self, number: u64) -> bool {
        number >= self.clear_from.load(Ordering::Acquire)
    }

    pub(super) fn is_outdated(&self, number: u64) -> bool {
        (1..self.state.lock().valid_from).contains(&number)
    }

    /// Changes whenever the address may lead to another incarnation.
    pub(crate) fn number(&self) -> u64 {
        self.state.lock().number
    }

    /// Whether the address has led to another incarnation, and then to a former one again.
    pub(crate) fn has_returned(&self) -> bool {
        let state = self.state.lock();
        state.number > 1 && state.valid_from < state.number
    }

    /// Why the server has refused the latest greeting, if the session goes on without a grace.
    pub(crate) fn why_no_grace(&self) -> Option<BackendError> {
        self.state.lock().why_no_grace.clone()
    }

    pub(crate) fn phase(&self) -> Phase {
        self.state.lock().phase()
    }

    /// What is left of a grace that follows a restart or a failover.
    pub(crate) fn long_grace(&self) -> Option<Duration> {
        let state = self.state.lock();
        state.is_long.then(|| Duration::from_millis(state.latest.left_ms))
    }

    pub(crate) fn arrival(&self) -> Option<Arrival> {
        self.state.lock().arrival.clone()
    }

    pub(crate) fn latest(&self) -> Greeted {
        self.state.lock().latest.clone()
    }

    pub(crate) fn last_greeted(&self) -> Moment {
        self.state.lock().answered()
    }

    /// How long the latest greeting has taken.
    pub(crate) fn round_trip(&self) -> Duration {
        self.state.lock().contact.as_ref().map_or(Duration::ZERO, |it| it.answered.since(it.sent))
    }

    /// Whether calls are held back for a greeting that is too old.
    pub(super) fn is_stale(&self) -> bool {
        let state = self.state.lock();
        state.phase() != Phase::Open && state.answered().plus(MAX_GREETING_AGE).passed()
    }

    /// When the worker has to greet again. `None` if there is no grace.
    pub(crate) fn next_poll(&self) -> Option<Moment> {
        let state = self.state.lock();
        let pause = match state.latest.left_ms {
            0 => POLL_INTERVAL,
            _ if state.arrival.as_ref().is_some_and(|it| it.is_waived) => Duration::ZERO,
            _ if state.phase() == Phase::Reclaiming => PROLONGING_INTERVAL,
            left_ms => POLL_INTERVAL.min(Duration::from_millis(left_ms)),
        };
        (state.phase() != Phase::Open).then(|| state.answered().plus(pause))
    }

    /// Waits until a call with this effect may be sent, and fails at `until`.
    pub(crate) async fn hold_back(&self, effect: Effect, until: Moment) -> Result<(), Failure> {
        loop {
            let changed = self.changed.notified();
            let (phase, stale) = {
                let state = self.state.lock();
                (state.phase(), state.answered().plus(MAX_GREETING_AGE))
            };
            if !phase.holds_back(effect) || stale.passed() {
                return Ok(());
            }
            if until.passed() {
                return Err(Failure::in_grace());
            }
            drop(timeout(until.min(stale).left(), changed).await);
        }
    }

    /// The next greeting for a connection with this number.
    pub(super) fn greeting(&self, shards: &Shards, shard: &Shard, number: u64) -> Greeting {
        let state = self.state.lock();
        let memory = shards.remember(shard, |memory| memory.clone());
        let wish = match &state.arrival {
            _ if memory.held_back + state.held_back() >= PATIENCE => Wish::End,
            Some(arrival) if arrival.is_waived => Wish::Waive,
            Some(arrival) if arrival.is_reclaiming => Wish::More,
            Some(_) | None => Wish::Nothing,
        };
        Greeting {
            seen: state.latest.id.clone(),
            seen_epoch: state.latest.epoch,
            anchor: memory.anchor.map_or(0, |anchor| anchor.epoch),
            is_repeat: number > 0 && number == state.number,
            wish,
            ..Greeting::default()
        }
    }

    /// Records a reply, and returns the number for its connection. `None` if a later greeting has shown another master.
    pub(super) fn record(
        &self,
        shards: &Shards,
        contact: Contact,
        asked: &Greeting,
        reply: Greeted,
    ) -> Option<u64> {
        self.change(shards, |state| {
            let known = &state.latest;
            let is_same = (reply.is_seen && asked.seen == known.id)
                || (reply.id == known.id && reply.epoch == known.epoch);
            if state.contact.as_ref().is_some_and(|latest| latest.sent > contact.sent) {
                return is_same.then_some(state.number);
            }
            let has_new_marker =
                state.contact.as_ref().is_some_and(|it| it.shard.marker != contact.shard.marker);
            let anchor = shards.remember(&contact.shard, |memory| {
                // The marker has come with its slot, so its former master is no longer that of this shard.
                memory.anchor.take_if(|_| is_same && has_new_marker);
                memory.held_back += state.held_back();
                memory.anchor.clone()
            });
            if !is_same {
                state.begin(&reply.id, &contact.shard, anchor);
            } else if reply.epoch != known.epoch {
                state.arrival = None; // The marker has been replaced, and its past is not that of this master.
            }
            (state.latest, state.contact, state.why_no_grace) = (reply, Some(contact), None);
            if let Some(arrival) = &mut state.arrival {
                arrival.is_waived &= asked.wish != Wish::Waive;
            }
            if asked.wish == Wish::End {
                give_up(state);
            }
            Some(state.number)
        })
    }

    /// The server refuses greetings for good, so no grace can be known to end.
    pub(super) fn give_up(&self, shards: &Shards, why: Option<BackendError>) {
        self.state.lock().why_no_grace = why;
        self.change(shards, give_up);
    }

    /// A greeting has found no server. If calls no longer wait for the grace but meet that outage, the next master gets a
    /// whole grace again.
    pub(crate) fn note_outage(&self, shards: &Shards) {
        if self.is_stale()
            && let Some(contact) = &self.state.lock().contact
        {
            shards.remember(&contact.shard, |memory| memory.held_back = Duration::ZERO);
        }
    }

    /// The master has become a replica, so all connections have to be greeted again.
    pub(super) fn depose(&self, shards: &Shards) {
        self.change(shards, |state| {
            state.number += 1;
            state.valid_from = state.number;
        });
    }

    /// Records that a reclaim has put a hold back at this time of the server.
    pub(crate) fn restored(&self, shards: &Shards, number: u64, at_ms: u64) {
        self.update(shards, number, |arrival| arrival.restored_ms = arrival.restored_ms.max(at_ms));
    }

    /// Every hold has its answer.
    pub(crate) fn reclaimed(&self, shards: &Shards, number: u64) {
        self.update(shards, number, |arrival| arrival.is_reclaiming = false);
    }

    /// The master has lost nothing, so the next greeting ends its grace.
    pub(crate) fn waive(&self, shards: &Shards, number: u64) {
        self.update(shards, number, |arrival| arrival.is_waived = !arrival.is_void);
        self.changed.notify_waiters();
    }

    /// The holds of a void arrival are lost, so nothing is left to reclaim.
    pub(crate) fn forget(&self, shards: &Shards, number: u64) {
        self.change(shards, |state| drop(state.arrival.take_if(|it| it.number == number)));
    }

    fn update(&self, shards: &Shards, number: u64, change: impl FnOnce(&mut Arrival)) {
        self.change(shards, |state| {
            state.arrival.as_mut().filter(|it| it.number == number).map(change)
        });
    }

    /// Changes the state, and tells all who depend on it.
    fn change<T>(&self, shards: &Shards, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let outline = |state: &State| {
            (state.phase(), state.arrival.as_ref().map(|it| (it.number, it.is_void)))
        };
        let (before, answered) = (outline(&state), state.answered());
        let result = change(&mut state);
        let is_open = state.phase() == Phase::Open;
        let is_news = outline(&state) != before || state.answered() != answered;
        let State { latest, contact, arrival, is_long, valid_from, .. } = &mut *state;
        let Some(contact) = contact else { return result };
        let mut has_settled = before.0 != Phase::Open;
        if let Some(arrival) = arrival {
            let was_late = latest.left_ms == 0 && arrival.restored_ms >= latest.ends_ms.max(1);
            arrival.is_void |= was_late || latest.parent > arrival.anchor.epoch;
            if is_open && arrival.settled == Moment::NEVER {
                (arrival.settled, has_settled) = (now(), true);
            }
        }
        *is_long = !is_open && (*is_long || latest.left_ms > ROLL_CALL_MS);
        if is_open {
            anchor_at(shards, contact, latest, has_settled);
        } else {
            shards.hold_back_for(MAX_GREETING_AGE);
        }
        // The worker's own steps must not bring it back to a master that it has left.
        if (!is_open && is_news) || arrival.as_ref().is_some_and(|it| it.is_void) {
            shards.request_attention(&contact.server);
        }
        self.clear_from.store(if is_open { *valid_from } else { u64::MAX }, Ordering::Release);
        if outline(&state) != before {
            shards.count_change();
            self.changed.notify_waiters();
        }
        result
    }
}

fn give_up(state: &mut State) {
    state.latest.left_ms = 0;
    if let Some(arrival) = &mut state.arrival {
        arrival.is_reclaiming = false;
    }
}

/// A former master that still answers must not take the place of its successor.
fn anchor_at(shards: &Shards, contact: &Contact, latest: &Greeted, has_settled: bool) {
    let Contact { server, shard, sent, .. } = contact;
    shards.remember(shard, |memory| {
        if has_settled || memory.anchor.as_ref().is_none_or(|anchor| anchor.server == *server) {
            let (id, epoch, clock) = (latest.id.clone(), latest.epoch, (*sent, latest.now_ms));
            memory.anchor = Some(Anchor { server: server.clone(), id, epoch, clock });
            memory.held_back = Duration::ZERO;
        }
    });
}
