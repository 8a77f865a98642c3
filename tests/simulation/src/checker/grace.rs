//! A holder keeps its lock through a restart or a failover, a reclaim hides no loss, and every grace ends (I30).
//!
//! A hold that a new master has forgotten may not overlap with others, and that of a keeper has to last. That is excused if
//! another outage reaches its client, if there are two primaries, or if a later fault changes the data or the clock.
//!
//! A release may also report a loss if, during its hold, a new master has ended its grace and was then replaced by another.
//!
//! Sessions don't greet a node of a cluster that has no slots. So a holder may miss a restart just after that node *joins* the
//! masters, and it may have missed earlier ones.
//!
//! A grace itself excuses the same as an outage that ends no holds.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use leasehold_lua::grace::marker;
use tokio::time::Instant;

use super::{Checker, Reach, State};
use crate::lock_state::{Entry, LOCK};
use crate::promises::Promise;
use crate::server::{View, slot_of};

const LONGEST_MS: u128 = 10_000;

/// A session ends a grace that has held its calls back for a little more than this, even if that costs holders their locks.
const PATIENCE: Duration = Duration::from_secs(9);

/// A holder has greeted a master this long after it has joined.
const DISCOVERY: Duration = Duration::from_millis(2500);

/// Each node of a simulated cluster has one of these. The last is that of a node with only the lock's slot.
static MARKERS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let in_slot = marker(b"", 42_440);
    assert_eq!(slot_of(&in_slot), slot_of(LOCK.as_bytes()));
    (0..16).map(|number| marker(b"", number)).chain([in_slot]).collect()
});

#[derive(Debug, Default)]
pub(super) struct Grace {
    /// The present fault is a restart or a failover.
    pub(super) is_new_master: bool,
    /// When the latest such fault ends.
    back_at: Option<Instant>,
    /// When the latest grace is expected to end.
    until: Option<Instant>,
    /// Since when new masters have followed each other without a break.
    since: Option<Instant>,
    /// When another fault has last changed the data or the clock.
    damaged_at: Option<Instant>,
    /// When a reclaim could last fail although its session was in time.
    spoiled_at: Option<Instant>,
    /// When each master has ended its grace, by its epoch. `None` if no restart or failover had come before.
    opened: BTreeMap<Vec<u8>, Option<Instant>>,
    /// When the latest part of a restart or a failover began.
    changed_at: Option<Instant>,
    /// The node that has last got its first slot, and when it did or will have at the latest.
    joined: Option<(String, Instant)>,
    /// The holds that new masters have forgotten, by their ids.
    forgotten: BTreeMap<String, Forgotten>,
}

#[derive(Debug)]
struct Forgotten {
    label: String,
    at: Instant,
    /// Nothing else has changed the data since.
    is_protected: bool,
}

impl State {
    /// A fault has lost or shortened this hold.
    pub(super) fn note_forgotten(&mut self, label: &str, hold: &Entry) {
        if self.grace.is_new_master && !hold.is_cooling() {
            let is_protected = !self.excuses.forgotten.contains(label);
            let new = Forgotten { label: label.to_owned(), at: Instant::now(), is_protected };
            self.grace.forgotten.entry(hold.id.clone()).or_insert(new);
        }
    }

    /// Something else than a new master may have ended any hold.
    pub(super) fn note_damage(&mut self) {
        self.grace.damaged_at = Some(Instant::now());
        self.grace.forgotten.values_mut().for_each(|it| it.is_protected = false);
    }

    /// The same for the holds of one request.
    pub(super) fn end_protection(&mut self, label: &str) {
        let own = self.grace.forgotten.values_mut().filter(|it| it.label == label);
        own.for_each(|it| it.is_protected = false);
    }

    /// Whether a new master has forgotten this hold. Its reclaim is no grant.
    pub(super) fn is_reclaim(&self, hold: &Entry) -> bool {
        self.grace.forgotten.contains_key(&hold.id)
    }

    /// Whether the grace has to keep others from the lock of this forgotten request.
    pub(super) fn is_protected(&self, label: &str) -> bool {
        let mut own = self.grace.forgotten.values().filter(|it| it.label == label).peekable();
        own.peek().is_some()
            && own.all(|it| it.is_protected && !self.excuses.was_hit_otherwise(label, it.at))
    }

    /// Whether a new master has granted locks since this request began, and was replaced in turn. A session that has missed
    /// it can't rule out a rival, even if the next master has its hold. If a node has joined meanwhile, earlier masters count too.
    pub(super) fn may_have_missed_a_master(&self, label: &str) -> bool {
        let Grace { opened, changed_at, joined, .. } = &self.grace;
        let began = self.excuses.began(label);
        let saw_a_join = joined.as_ref().is_some_and(|(_, at)| began <= Some(*at));
        opened.values().any(|at| at.is_some() && (began <= *at || saw_a_join) && at <= changed_at)
    }

    /// Whether a session may still keep its calls from serving the queue. It learns of the end with its next greeting.
    pub(super) fn may_be_in_grace(&self, label: &str) -> bool {
        self.grace.back_at.max(self.grace.until).is_some()
            && self.excuses.calls_hit(label, Instant::now())
    }
}

impl Checker {
    /// Runs a part of a restart or a failover. Its outage and its loss of data excuse no overlap.
    pub(crate) fn new_master(&self, back_at: Instant, fault: impl FnOnce()) {
        let mut state = self.state.lock();
        state.grace.is_new_master = true;
        state.grace.changed_at = Some(Instant::now());
        let end = state.grace.back_at.max(state.grace.until);
        if end.is_none_or(|end| end + Duration::from_secs(1) < Instant::now()) {
            state.grace.since = Some(Instant::now());
        }
        state.grace.back_at = state.grace.back_at.max(Some(back_at));
        drop(state);
        fault();
        self.state.lock().grace.is_new_master = false;
    }

    /// A node without slots has got one by this time.
    pub(crate) fn master_joins(&self, host: &str, at: Instant) {
        self.state.lock().grace.joined = Some((host.to_owned(), at));
    }

    /// Holders miss this restart if the node has only just joined.
    pub(crate) fn has_restarted(&self, host: &str) {
        let (grace, now) = (&mut self.state.lock().grace, Instant::now());
        if grace.joined.as_ref().is_some_and(|(joined, at)| joined == host && now < *at + DISCOVERY)
        {
            grace.spoiled_at = Some(now);
            grace.forgotten.values_mut().for_each(|it| it.is_protected = false);
        }
    }

    /// A client takes another server for its master, and tells it of a past that is not its own.
    pub(crate) fn masters_are_confused(&self) {
        self.state.lock().grace.spoiled_at = Some(Instant::now());
    }

    /// Checks the markers of a server whose data has changed.
    pub(crate) fn check_grace(&self, data: &View<'_>, time: Duration) {
        let mut state = self.state.lock();
        let Grace { since, until, back_at, .. } = state.grace;
        let now = Instant::now();
        if since.is_some_and(|it| it + PATIENCE < now)
            && until.max(back_at).is_some_and(|end| now < end + Duration::from_secs(1))
        {
            state.grace.spoiled_at = Some(now);
            state.grace.forgotten.values_mut().for_each(|it| it.is_protected = false);
        }
        let open = MARKERS.iter().filter(|key| data.field(key, b"open") == Some(b"1"));
        for epoch in open.filter_map(|key| data.field(key, b"epoch")) {
            state.grace.opened.entry(epoch.to_vec()).or_insert(since.map(|_| now));
        }
        drop(state);
        for key in MARKERS.iter().filter(|key| data.field(key, b"open") == Some(b"0")) {
            let number = |name: &[u8]| {
                let text = String::from_utf8_lossy(data.field(key, name).unwrap_or_default());
                text.parse::<u128>().unwrap_or_default()
            };
            let (lasts_ms, left_ms) = (
                number(b"ends") - number(b"began"),
                number(b"ends").saturating_sub(time.as_millis()),
            );
            self.case(Promise::GraceEnds)
                .fails_if(lasts_ms > LONGEST_MS, format_args!("a grace lasts for {lasts_ms} ms"));
            let left =
                Duration::from_millis(left_ms.min(LONGEST_MS).try_into().unwrap_or_default());
            self.state.lock().grace.until = Some(Instant::now() + left);
            self.outage(Reach::Calls, Instant::now() + left);
        }
    }

    /// Checks the hold that a keeper has requested at `since`, when all faults and graces have ended.
    pub(crate) fn check_kept(
        &self,
        processes: [&str; 2],
        since: Instant,
        is_held: bool,
        was_taken: bool,
    ) {
        let State { grace, excuses, .. } = &*self.state.lock();
        let is_damaged = grace.damaged_at >= Some(since) || excuses.had_two_primaries(since);
        let [keeper, rival] = processes;
        if grace.back_at >= Some(since) {
            self.case(Promise::Reclaim)
                .excused_if(grace.spoiled_at >= Some(since))
                .excused_if(is_damaged || excuses.was_hit_otherwise(&format!("{keeper} #1"), since))
                .fails_if(
                    was_taken || !is_held,
                    format_args!("{keeper} loses its lock to a new master"),
                );
        }
        if was_taken {
            self.case(Promise::NoHiddenLoss).excused_if(is_damaged).fails_if(
                is_held,
                format_args!("{keeper} has its lock back, although {rival} has had it"),
            );
        }
    }
}
