//! An *upset* is a fault that changes the data behind the back of the scripts: a key is lost, a promoted replica lacks
//! writes, or the clock is set. One rule covers all of them. The checker compares what the server stores before and
//! after, and excuses only the holds, waiters, tokens, numbers and ticks that differ.
//!
//! - A hold that was lost or shortened, or that is at a former primary, may overlap with others until its request ends, unless
//!   the grace protects it (`grace.rs`). Its token and the result of its release are excused too.
//! - If a tombstone or a release was lost, that acquisition may come back, until it has expired. If the fault itself
//!   brings a hold back, its owner can re-enter it, and then gets its old token.
//! - If the last token was lost, readers may get none, and writers a smaller one while the clock is set back. That lasts until
//!   a higher token is stored.
//! - If a semaphore has lost the numbers of processes, its limit may be higher, until each number is sent again.
//! - A tick may run once more if its latch was lost, or if the clock was set back to a minute before it.
//! - If a key of a latch was lost, the arrivals and waits that are under way may have another outcome.
//! - A new history excuses one new quarantine at that server, until its marker is old enough.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_runtime::simulation::mark;
use leasehold_testing::{Bytes, Snapshot, Value};
use tokio::time::Instant;

use super::{Checker, State};
use crate::lock_state::{Entry, LOCK, LockState, shared_locks};
use crate::primitive::Primitive;
use crate::server::View;

/// What the server stores for the lock.
#[derive(Debug)]
pub(crate) struct Stored {
    lock: LockState,
    /// The ids of acquisitions that have ended, and for how many more milliseconds the server remembers that.
    marks: BTreeMap<String, f64>,
    token: Option<Value>,
    /// What a semaphore knows about the numbers of processes.
    numbers: Option<Bytes>,
}

impl Stored {
    /// `lock` and `data` are from the same moment.
    pub(crate) fn new(primitive: Primitive, lock: LockState, data: &Snapshot) -> Self {
        let value = |name, suffix| {
            let key = Bytes(format!("{}{suffix}", primitive.key(name)).into_bytes());
            data.get(&key).map(|item| &item.value)
        };
        let mut marks = BTreeMap::new();
        for name in shared_locks(primitive) {
            let Some(Value::SortedSet(gone)) = value(name, ":gone") else { continue };
            for (id, until_ms) in gone {
                marks.insert(String::from_utf8_lossy(&id.0).into(), until_ms - lock.now_ms as f64);
            }
        }
        let numbers = if let Some(Value::Hash(notes)) = value(LOCK, ":notes") {
            notes.get(&b"#processes"[..].into()).cloned()
        } else {
            None
        };
        Self { lock, marks, token: value(LOCK, ":token").cloned(), numbers }
    }
}

impl Checker {
    /// The next changes are not those of a script.
    pub(crate) fn upset_begins(&self) {
        self.state.lock().is_upset = true;
    }

    pub(crate) fn upset_ends(&self, before: &Stored, after: Stored, data: &View<'_>) {
        let state = &mut *self.state.lock();
        if !state.grace.is_new_master {
            state.note_damage();
        }
        state.excuse_holds(&before.lock, &after.lock);
        state.excuse_waiters(&before.lock, &after.lock);
        state.excuse_returns(before, &after);
        if before.token != after.token {
            state.tokens.lost();
        }
        if after.lock.now_ms < before.lock.now_ms {
            state.tokens.clock_set_back(before.lock.now_ms);
        }
        state.note_holds(&after.lock);
        state.reminded = None;
        state.ticks.upset(data, after.lock.now_ms);
        if (&before.numbers, before.lock.limit) != (&after.numbers, after.lock.limit) {
            state.numbers.lost();
        }
        let reached_ms = state.lock.reached_ms.max(before.lock.now_ms);
        (state.lock, state.is_upset) = (LockState { reached_ms, ..after.lock }, false);
    }

    /// Excuses overlaps with these requests, whose guards may outlast their holds.
    pub(crate) fn excuse_overlap(&self, labels: impl IntoIterator<Item = String>) {
        let state = &mut *self.state.lock();
        labels.into_iter().for_each(|label| state.excuse_overlap(&label));
    }

    /// Excuses overlaps with the holds at a former primary, because the new one hears nothing of their grants and
    /// renewals. Neither does it know their tokens.
    pub(crate) fn deposed_changed(&self, lock: &LockState) {
        self.note_taken_away(lock);
        let state = &mut *self.state.lock();
        for (label, hold) in &lock.holds {
            mark("a former primary had a hold");
            for highest in [
                state.limits.entry(hold.owner.clone()).or_default(),
                state.limits_by_label.entry(label.clone()).or_default(),
            ] {
                *highest = lock.limit.max(*highest);
            }
            state.excuse_overlap(label);
            state.tokens.deposed.insert(label.clone());
        }
    }
}

impl State {
    pub(super) fn excuse_overlap(&mut self, label: &str) {
        self.excuses.forgotten.insert(label.to_owned());
        self.end_protection(label);
    }

    fn excuse_holds(&mut self, before: &LockState, after: &LockState) {
        for (label, hold) in &before.holds {
            // A multi-lock has several holds, each with an id of its own.
            let kept = after.holds.iter().find(|(_, kept)| kept.id == hold.id);
            if kept.is_none_or(|(_, kept)| kept.left < hold.left) {
                mark("a fault lost or shortened a hold");
                self.note_forgotten(label, hold);
                self.excuses.forgotten.insert(label.clone());
            }
            if kept.is_none() {
                self.vanished.insert(hold.id.clone(), label.clone());
            }
        }
    }

    /// A waiter that the server has lost may come back to its old place, or to the end.
    fn excuse_waiters(&mut self, before: &LockState, after: &LockState) {
        for (_, waiter) in &before.waiters {
            if after.waiters.iter().all(|(_, kept)| kept.id != waiter.id) {
                self.arrivals.lose_place(waiter);
            }
        }
    }

    fn excuse_returns(&mut self, before: &Stored, after: &Stored) {
        let is_lost =
            |(id, left): &(&String, &f64)| after.marks.get(*id).is_none_or(|it| it < left);
        self.excuses.revived.extend(before.marks.iter().filter(is_lost).map(|(id, _)| id.clone()));
        for (label, hold) in &after.lock.holds {
            if before.lock.holds.iter().all(|(_, known)| known.id != hold.id) {
                self.tokens.restored.insert(label.clone());
            }
        }
        // The members of a multi-lock have the same label.
        let mut prolonged = BTreeMap::new();
        for (label, entry) in after.lock.entries() {
            let is_same = |(known, it): &&(String, Entry)| it.id == entry.id && known == label;
            match before.lock.entries().find(is_same) {
                None => self.excuses.revived.extend([label.clone(), entry.id.clone()]),
                Some((_, known)) if known.left < entry.left => {
                    prolonged.insert(label, entry.left - known.left);
                }
                Some(_) => {}
            }
        }
        for (label, by) in prolonged {
            let earlier = self.excuses.prolonged.get(label).map_or(Duration::ZERO, |(by, _)| *by);
            self.excuses.prolonged.insert(label.clone(), (earlier + by, Instant::now()));
        }
    }
}
