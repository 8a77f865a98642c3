//! What a session remembers about each *shard*: the keys that one master has, and its successors after it. A shard is
//! known by the key of its marker, which stays the same when a failover changes the address (I30).

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_lua::grace;
use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use super::address::Address;
use super::slots::slot_of;
use crate::clock::{AtomicMoment, Moment, now};
use crate::sync::Mutex;

/// Bounds the search for a marker. Even a master with a single slot has one among these.
const MAX_MARKERS: u32 = 200_000;

/// The keys of one master.
pub(crate) struct Shard {
    pub(super) marker: Vec<u8>,
    /// `None` outside a cluster.
    slots: Option<Vec<RangeInclusive<u16>>>,
}

impl Shard {
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.slots.as_ref().is_none_or(|slots| is_among(slots, key))
    }
}

fn is_among(slots: &[RangeInclusive<u16>], key: &[u8]) -> bool {
    let slot = slot_of(key);
    slots.iter().any(|range| range.contains(&slot))
}

/// An incarnation that has confirmed all of the session's holds in its shard, and whose grace is over.
#[derive(Clone)]
pub(crate) struct Anchor {
    pub(crate) server: Address,
    pub(crate) id: Vec<u8>,
    pub(super) epoch: u64,
    /// When a greeting was sent, and the server's time in its reply.
    pub(super) clock: (Moment, u64),
}

impl Anchor {
    /// What that server's clock showed at `moment`, or a little later.
    pub(crate) fn time_ms(&self, moment: Moment) -> u64 {
        let (sent, server_ms) = self.clock;
        let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        (server_ms + 1)
            .saturating_add(ms(moment.since(sent)))
            .saturating_sub(ms(sent.since(moment)))
    }
}

#[derive(Clone, Default)]
pub(super) struct Memory {
    pub(super) anchor: Option<Anchor>,
    /// For how long the shard's masters have made the session hold calls back, since it last let them pass.
    pub(super) held_back: Duration,
}

/// All shards of a session.
pub(crate) struct Shards {
    /// The prefix of the markers. `None` if the session has no grace.
    prefix: Option<Vec<u8>>,
    memories: Mutex<FxHashMap<Vec<u8>, Memory>>,
    changes: AtomicU64,
    /// No call is held back after this moment, so most calls need no lock.
    holds_back_until: AtomicMoment,
    /// The masters for which the worker has something to do.
    unattended: Mutex<Vec<Address>>,
    pub(crate) need_attention: Notify,
    /// When the worker last asked a master whether others have joined.
    pub(crate) surveyed: AtomicMoment,
}

impl Shards {
    pub(crate) fn new(prefix: Option<Vec<u8>>) -> Self {
        Self {
            prefix,
            memories: Mutex::default(),
            changes: AtomicU64::new(0),
            holds_back_until: AtomicMoment::new(Moment::FIRST),
            unattended: Mutex::default(),
            need_attention: Notify::new(),
            surveyed: AtomicMoment::new(now()),
        }
    }

    pub(crate) fn have_grace(&self) -> bool {
        self.prefix.is_some()
    }

    /// The shard with these slots, or with all keys. A second one has another marker, for when the slot of the first is
    /// moving. There is none without a slot.
    pub(super) fn with_slots(&self, slots: Option<&[RangeInclusive<u16>]>) -> Vec<Shard> {
        let Some(prefix) = self.prefix.as_ref().filter(|_| slots != Some(&[])) else {
            return Vec::new();
        };
        let markers = (0..MAX_MARKERS).map(|number| grace::marker(prefix, number));
        let own = markers.filter(|marker| slots.is_none_or(|slots| is_among(slots, marker)));
        let shard = |marker| Shard { marker, slots: slots.map(<[_]>::to_vec) };
        own.take(if slots.is_some() { 2 } else { 1 }).map(shard).collect()
    }

    pub(super) fn remember<T>(&self, shard: &Shard, change: impl FnOnce(&mut Memory) -> T) -> T {
        change(self.memories.lock().entry(shard.marker.clone()).or_default())
    }

    /// Forgets which masters have confirmed the session's holds, so that it reclaims none at the next ones.
    pub(super) fn forget(&self) {
        self.memories.lock().clear();
    }

    /// Counts how often a master has been new, or has ended a step of its grace. If this changes during a call, the call's
    /// grant may be one that the master has forgotten, or that a reclaim has displaced.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    pub(super) fn count_change(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn may_hold_back(&self, at: Moment) -> bool {
        at < self.holds_back_until.get()
    }

    pub(super) fn hold_back_for(&self, span: Duration) {
        self.holds_back_until.set(now().plus(span));
    }

    pub(super) fn request_attention(&self, server: &Address) {
        let mut unattended = self.unattended.lock();
        if !unattended.contains(server) {
            unattended.push(server.clone());
        }
        self.need_attention.notify_one();
    }

    /// Returns the masters that need attention. Those that are `busy` stay for a later call.
    pub(crate) fn take_unattended(&self, busy: &[Address]) -> Vec<Address> {
        self.unattended.lock().extract_if(.., |server| !busy.contains(server)).collect()
    }
}
