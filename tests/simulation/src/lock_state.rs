//! Reads the state of a lock from the server's data: its holds and its waiters.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_lua::Share;

use crate::primitive::Primitive;
use crate::server::View;

/// The name of the lock that all clients use.
pub(crate) const LOCK: &str = LOCKS[0];

/// Every multi-lock has at least two of these members.
pub(crate) const LOCKS: [&str; 3] = ["lock", "second lock", "third lock"];

/// The members that a multi-lock may also have. They sort before, between and after the others.
pub(crate) const FURTHER_LOCKS: [&str; 13] =
    ["a", "b", "c", "d", "m", "n", "o", "p", "u", "v", "w", "x", "y"];

/// The names of all locks that the clients of this primitive share.
pub(crate) fn shared_locks(primitive: Primitive) -> impl Iterator<Item = &'static str> {
    let count = if primitive == Primitive::MultiLock { usize::MAX } else { 1 };
    LOCKS.into_iter().chain(FURTHER_LOCKS).take(count)
}

/// The id that stands in for waiters that the server has lost. It belongs to no client.
const STAND_IN: &str = "absent|86400000|w|";

/// The hold that pauses a semaphore.
const PAUSE: &str = "pause|604800000|500000000|";

/// All holds and waiters of a lock.
#[derive(Debug, Default, Clone)]
pub(crate) struct LockState {
    /// The holds and their labels. This includes holds that were released before `hold_at_least` was over, because they
    /// still block others.
    pub(crate) holds: Vec<(String, Entry)>,
    /// The waiters that have not expired, in the order of the queue.
    pub(crate) waiters: Vec<(String, Entry)>,
    /// The length of the queue, with the waiters that have expired.
    pub(crate) queue_length: usize,
    /// The rest of a mutex's cool-down. The entry in `holds` only shows that there is one.
    pub(crate) cool_down: Duration,
    /// Whether this combines several locks or servers. Each of them has its own queue.
    pub(crate) has_parts: bool,
    /// The number of permits of a semaphore.
    pub(crate) limit: u32,
    /// Whether the limit comes from `set_limit`.
    pub(crate) is_limit_set: bool,
    /// Whether the semaphore is paused. The pause is not among the holds.
    pub(crate) is_paused: bool,
    /// The ids of holds that an operator ended, or that another process adopted.
    pub(crate) taken_away: Vec<String>,
    /// The time of the server's clock.
    pub(crate) now_ms: u128,
    /// The latest time that the clock has shown since then, if it was set back.
    pub(crate) reached_ms: u128,
}

/// A hold, or a place in the queue.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) id: String,
    /// Tells apart the attempts of one request, which have the same label. Empty if the note is gone.
    pub(crate) trace: String,
    /// Empty if the hold was released before `hold_at_least` was over, or if the note is gone.
    pub(crate) owner: String,
    pub(crate) share: Share,
    /// The time until it expires.
    pub(crate) left: Duration,
    /// Until this time of the server's clock, a waiter must not be passed.
    expected_ms: u128,
    /// Whether it is a waiter that neither listens nor is expected.
    pub(crate) is_absent: bool,
    has_lost_note: bool,
}

/// The labels and traces of holds, by their ids. The server has them in the notes, which it may lose.
#[derive(Debug, Default)]
pub(crate) struct Names(BTreeMap<String, (String, String)>);

impl Names {
    /// Names the holds whose notes are gone, and remembers the others. The owners stay unknown, as they are to the scripts.
    pub(crate) fn complete(&mut self, lock: &mut LockState) {
        for (label, hold) in &mut lock.holds {
            match self.0.get(&hold.id) {
                Some(names) if hold.has_lost_note => (*label, hold.trace) = names.clone(),
                Some((known, trace)) if known == label && *trace == hold.trace => {}
                _ if hold.is_cooling() => {}
                _ => drop(self.0.insert(hold.id.clone(), (label.clone(), hold.trace.clone()))),
            }
        }
    }
}

/// An owner and its share of a lock.
pub(crate) type Part<'a> = (&'a str, Share);

/// Whether these owners may hold the lock at the same time. A writer excludes all other owners, and permits must not
/// exceed the limit.
pub(crate) fn fit_together(parts: &[Part<'_>], limit: u32) -> bool {
    let weight =
        |(_, share): &Part<'_>| if let Share::Weight(weight) = share { *weight } else { 0 };
    let is_alone = |(writer, _): &Part<'_>| parts.iter().all(|(owner, _)| owner == writer);
    let mut writers = parts.iter().filter(|(_, share)| *share == Share::Exclusive);
    writers.all(is_alone) && parts.iter().map(weight).sum::<u32>() <= limit
}

impl LockState {
    pub(crate) fn read(primitive: Primitive, data: &View<'_>, time: Duration) -> Self {
        if !matches!(primitive, Primitive::MultiLock | Primitive::QuorumLock) {
            return Self::read_one(primitive, LOCK, data, time);
        }
        let mut all = Self { has_parts: true, now_ms: time.as_millis(), ..Self::default() };
        for name in shared_locks(primitive) {
            let one = Self::read_one(primitive, name, data, time);
            all.holds.extend(one.holds);
            all.waiters.extend(one.waiters);
            all.queue_length += one.queue_length;
            all.taken_away.extend(one.taken_away);
        }
        all
    }

    fn read_one(primitive: Primitive, name: &str, data: &View<'_>, time: Duration) -> Self {
        let reader = Reader { base: primitive.key(name), data, now_ms: time.as_millis() };
        let mut state = match primitive {
            Primitive::RwLock | Primitive::Semaphore => reader.shares(),
            Primitive::Latch | Primitive::JobQueue => return Self::default(),
            Primitive::Mutex
            | Primitive::FairLock
            | Primitive::MultiLock
            | Primitive::QuorumLock
            | Primitive::Role
            | Primitive::Job => reader.exclusive(),
        };
        state.now_ms = time.as_millis();
        state.waiters = reader.waiters();
        state.queue_length = data.members(&reader.key(":queue")).count();
        state.taken_away = reader.taken_away();
        state
    }

    /// The holds, and then the waiters.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &(String, Entry)> {
        self.holds.iter().chain(&self.waiters)
    }

    /// The position of each waiter, by its id. Searching a long queue for each of its waiters would take most of a run's
    /// time.
    pub(crate) fn positions(&self) -> BTreeMap<&str, usize> {
        self.waiters.iter().enumerate().map(|(at, (_, waiter))| (&*waiter.id, at)).collect()
    }

    /// Removes the holds that have expired by the time of a later state.
    pub(crate) fn expire(&mut self, later: &Self) {
        let passed_ms = later.now_ms.saturating_sub(self.now_ms);
        self.holds.retain(|(_, hold)| hold.left.as_millis() > passed_ms);
    }

    /// Returns a waiter that could hold the lock now: the first in the queue, or one whose owner already
    /// holds the lock. Returns `None` for a lock with several parts, because its parts do not show whether all of them
    /// are free.
    pub(crate) fn stuck_waiter(&self) -> Option<&(String, Entry)> {
        let mut others = self.waiters.iter().filter(|(_, waiter)| self.is_held_by(&waiter.owner));
        let found = others.find(|(_, waiter)| self.has_room_for(waiter));
        self.head_could_hold().or(found)
    }

    /// Returns the first waiter in the queue if it could hold the lock now. A waiter whose owner already
    /// holds the lock does not count, because it gets the lock with its next check.
    pub(crate) fn head_could_hold(&self) -> Option<&(String, Entry)> {
        self.waiters
            .first()
            .filter(|(_, head)| self.has_room_for(head) && !self.is_held_by(&head.owner))
    }

    /// Whether a waiter of an earlier state must not be passed yet.
    pub(crate) fn still_expects(&self, waiter: &Entry) -> bool {
        waiter.expected_ms > self.now_ms
    }

    fn is_held_by(&self, owner: &str) -> bool {
        self.holds.iter().any(|(_, hold)| !hold.is_cooling() && hold.owner == owner)
    }

    fn has_room_for(&self, waiter: &Entry) -> bool {
        let holds = self.holds.iter().map(|(_, hold)| hold);
        let parts: Vec<_> = holds.chain([waiter]).map(Entry::part).collect();
        !self.has_parts && !self.is_paused && fit_together(&parts, self.limit)
    }
}

impl Entry {
    pub(crate) fn is_cooling(&self) -> bool {
        self.owner.is_empty()
    }

    pub(crate) fn is_stand_in(&self) -> bool {
        self.id == STAND_IN
    }

    fn part(&self) -> Part<'_> {
        (&self.owner, self.share)
    }
}

struct Reader<'a> {
    base: String,
    data: &'a View<'a>,
    now_ms: u128,
}

impl Reader<'_> {
    fn key(&self, suffix: &str) -> Vec<u8> {
        format!("{}{suffix}", self.base).into_bytes()
    }

    /// Returns `None` if it has expired.
    fn entry(&self, id: &str, owner: &str, note: &str, deadline_ms: u128) -> Option<Entry> {
        let left_ms = u64::try_from(deadline_ms.checked_sub(self.now_ms)?).ok()?;
        let left = Duration::from_millis(left_ms);
        let (id, owner, share) = (id.to_owned(), owner.to_owned(), share_of(id));
        // A note ends with `trace|session|pid|host|label`.
        let trace = note.rsplit('|').nth(4).unwrap_or_default().to_owned();
        (left_ms > 0).then_some(Entry {
            id,
            trace,
            owner,
            share,
            left,
            expected_ms: 0,
            is_absent: false,
            has_lost_note: false,
        })
    }

    /// Reads a lock that only one owner can hold. Its hash has the fields `id -> deadline|since|note`, `owner`, and
    /// `cooling` after a release before `hold_at_least` was over.
    fn exclusive(&self) -> LockState {
        let key = self.key("");
        let owner = self.data.field(&key, b"owner").map_or("", text);
        let mut holds = Vec::new();
        if let Some(id) = self.data.field(&key, b"cooling").map(text) {
            let entry = self.entry(id, "", "", self.now_ms + 1);
            holds.extend(entry.map(|entry| (id.to_owned(), entry)));
            let value = self.data.field(&key, id.as_bytes()).map_or("", text);
            let end_ms = value.split('|').next().and_then(|end| end.parse().ok()).unwrap_or(0);
            let cool_down = self.entry(id, "", "", end_ms).map_or(Duration::ZERO, |it| it.left);
            return LockState { holds, cool_down, ..LockState::default() };
        }
        for (id, value) in self.data.fields(&key).map(|(id, value)| (text(id), text(value))) {
            let deadline = value.split('|').next().and_then(|deadline| deadline.parse().ok());
            if id.contains('|')
                && let Some(entry) =
                    deadline.and_then(|deadline| self.entry(id, owner, value, deadline))
            {
                holds.push((label(value), entry));
            }
        }
        LockState { holds, ..LockState::default() }
    }

    /// Reads a lock that several owners can hold. Its sorted set has `id -> deadline`, or `-id` after a release before
    /// `hold_at_least` was over, `=id -> weight` for a changed weight, and `#l` for the limit. Its hash of notes has
    /// `id -> since|token|owner|note`, and `# -> limit|bound|is_set|…`.
    fn shares(&self) -> LockState {
        let (key, notes) = (self.key(""), self.key(":notes"));
        let limit = self.data.score(&key, b"#l").map_or(0, permits);
        let origin = self.data.field(&notes, b"#").map_or("", text);
        let is_limit_set = origin.split('|').nth(2) == Some("1");
        let mut state = LockState { limit, is_limit_set, ..LockState::default() };
        for (id, score) in self.data.members(&key).map(|(id, score)| (text(id), score)) {
            if !id.contains('|') || id.starts_with('=') {
                continue;
            }
            let note = self.data.field(&notes, id.as_bytes()).map_or("", text);
            let owner = note.split('|').nth(2).unwrap_or_default();
            let Some(mut entry) = self.entry(id, owner, note, whole(score)) else { continue };
            if id == PAUSE {
                state.is_paused = true;
                continue;
            }
            if let Some(weight) = self.data.score(&key, format!("={id}").as_bytes()) {
                entry.share = Share::Weight(permits(weight));
            }
            let is_cooling = id.starts_with('-');
            entry.has_lost_note = !is_cooling && note.is_empty();
            let label = if is_cooling || entry.has_lost_note { id.to_owned() } else { label(note) };
            state.holds.push((label, entry));
        }
        state
    }

    /// Reads the waiters. The queue has `id -> ticket`, and the timeouts have `id -> deadline|owner|note`. After the
    /// deadline there may be a `!` and more text.
    fn waiters(&self) -> Vec<(String, Entry)> {
        let (queue, timeouts) = (self.key(":queue"), self.key(":timeout"));
        let waiter = |(id, _): (&[u8], f64)| {
            let value = text(self.data.field(&timeouts, id)?);
            let (deadline, rest) = value.split_once('|')?;
            let (deadline, expected) = deadline.split_once('!').unwrap_or((deadline, "0"));
            let owner = rest.split('|').next()?;
            let mut entry = self.entry(text(id), owner, value, deadline.parse().ok()?)?;
            let inbox = text(id).splitn(4, '|').nth(3)?;
            entry.expected_ms = expected.parse().ok()?;
            entry.is_absent =
                entry.expected_ms <= self.now_ms && self.data.shows_no_subscriber(inbox.as_bytes());
            Some((label(value), entry))
        };
        self.data.members(&queue).filter_map(waiter).collect()
    }

    fn taken_away(&self) -> Vec<String> {
        let gone = self.key(":gone");
        let id = |mark| text(mark).strip_prefix("forced|").or(text(mark).strip_prefix("adopted|"));
        let ids = self.data.members(&gone).filter_map(|(mark, _)| id(mark));
        ids.map(str::to_owned).collect()
    }
}

/// Reads the share from an id, which has the form `uuid|lease_ms|share|inbox`.
fn share_of(id: &str) -> Share {
    match id.split('|').nth(2) {
        Some("r") => Share::Read,
        Some("w" | "p") | None => Share::Exclusive,
        Some(weight) => Share::Weight(weight.parse().unwrap_or_default()),
    }
}

/// Returns a label for many requests of a process. Requests are equal only if their labels are.
pub(crate) fn shared_label(process: &str, kind: &str) -> String {
    format!("{process} ({kind}) #")
}

/// Reads the label, which is the last part of a note. Labels in the simulation contain no `|`. A [shared](shared_label)
/// one is completed by the trace, so that each acquisition has a label of its own.
pub(crate) fn label(note: &str) -> String {
    let mut parts = note.rsplit('|');
    let label = parts.next().unwrap_or_default();
    let trace = if label.ends_with('#') { parts.nth(3) } else { None };
    [label, trace.unwrap_or_default()].concat()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or_default()
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "deadlines are whole milliseconds"
)]
fn whole(score: f64) -> u128 {
    score as u128
}

fn permits(score: f64) -> u32 {
    u32::try_from(whole(score)).unwrap_or(u32::MAX)
}
