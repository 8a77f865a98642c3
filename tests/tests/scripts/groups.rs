//! Groups and short paths only save time. One server gets groups of calls. Another one gets the same calls one by one,
//! and has only the general path. Both give the same replies, send the same messages and keep the same data.

use std::collections::BTreeMap;

use fastrand::Rng;
use leasehold_lua::group::Group;
use leasehold_lua::reply::{AcquireReply, ReleaseReply};
use leasehold_lua::{
    Call, Keys, Mode, ObjectName, Share, Verbs, WaiterTerms, fair, mutex, rwlock, semaphore,
};
use leasehold_testing::Snapshot;
use redis::{Value, cmd};

use crate::client::{Client, INBOXES};
use crate::rules::PAUSE_ID;
use crate::server::{InMemory, Outcome, Redis, reply, reply_of};
use crate::story::{START_US, is_reminder, message, same, terms_above};

/// Each short path, and what switches it off. The lone release of a shared hold for which nobody waits stays, because it
/// leaves the expired holds of others to the next call. The model covers it.
const WITHOUT_SHORT_PATHS: &[(&str, &str)] = &[
    ("if in_use == 0 or locks > 1 then", "if false then"),
    ("if is_held_by_another(", "if false and is_held_by_another("),
    ("\nif mode ~= 'try' ", "\nif false "),
    ("local function take_quickly(", "local function take_quickly() end\nlocal function unused("),
    ("if group.calls > group.locks then", "if false then"),
    ("if not (limit and used) then return 0 end", "if true then return 0 end"),
    (
        "replies = #sizes, #words - 4, {}\nlocal is_plain = ",
        "replies = #sizes, #words - 4, {}\nlocal is_plain = false and ",
    ),
];

/// No run lasts longer, so that it doesn't matter when an idle semaphore expires.
const LONGEST_US: u64 = 55_000_000;

/// How many waiters of a full queue a script looks at.
const SAMPLE_SIZE: usize = 16;

#[test]
fn groups_and_short_paths_leave_the_same_data_as_the_general_path() {
    for (text, _) in WITHOUT_SHORT_PATHS {
        assert!(leasehold_lua::scripts().iter().any(|it| it.source().contains(text)), "{text}");
    }
    let mut twins = Twins::start(&[]);
    crate::play(3_000, |seed, steps, _| twins.play(seed, steps));
}

pub(crate) struct Twins {
    quick: InMemory,
    general: InMemory,
}

impl Twins {
    /// Starts both servers, with these changes in the scripts.
    pub(crate) fn start(changes: &[(&str, &str)]) -> Self {
        let general = InMemory::start(&[changes, WITHOUT_SHORT_PATHS].concat());
        Self { quick: InMemory::start(changes), general }
    }

    fn both(&mut self) -> [&mut InMemory; 2] {
        [&mut self.quick, &mut self.general]
    }

    pub(crate) fn play(&mut self, seed: u64, steps: &[u64]) -> Outcome {
        let mut crowd = Crowd::new(seed);
        let mut now_us = START_US;
        for server in self.both() {
            server.ask(&cmd("FLUSHALL"))?;
            INBOXES.iter().for_each(|inbox| server.listen(inbox, true));
        }
        for step in steps {
            crowd.random.seed(*step);
            let passes_us = [0, 30, 2_000, 200_000, 3_000_000][crowd.random.usize(0..5)];
            now_us = (now_us + crowd.random.u64(0..=passes_us)).min(START_US + LONGEST_US);
            self.both().into_iter().for_each(|server| server.set_time(now_us));
            match crowd.random.u8(0..16) {
                0 => {
                    let (inbox, is_on) = (INBOXES[crowd.random.usize(0..3)], crowd.random.bool());
                    self.both().into_iter().for_each(|server| server.listen(inbox, is_on));
                }
                1 if crowd.verbs.kind == "semaphore" && crowd.sets_limits => {
                    let call = crowd.limit_or_pause();
                    for server in self.both() {
                        server.call(&call)?;
                        // The note of a pause records the keys' expiry, which may differ: see `without_slack`.
                        server.ask(cmd("HDEL").arg(call.keys.iter().last()).arg(PAUSE_ID))?;
                    }
                }
                1..=8 => {
                    let calls = crowd.acquires(self.longest_queue(&crowd));
                    self.compare(&calls)?;
                }
                _ => self.compare(&crowd.releases())?,
            }
        }
        Ok(())
    }

    fn longest_queue(&mut self, crowd: &Crowd) -> usize {
        (0..crowd.locks)
            .map(|lock| self.general.count_members(&crowd.keys(lock).queue))
            .fold(0, usize::max)
    }

    fn compare(&mut self, calls: &[Call]) -> Outcome {
        let mut group = Group::new(&calls[0], ());
        calls[1..].iter().for_each(|call| group.add(call, ()));
        let found = self.quick.call(&group.call())?;
        let (mut messages, mut data) = (vec![], Snapshot::new());
        let mut last_messages = BTreeMap::new();
        for (place, (call, ())) in group.members().iter().enumerate() {
            let expected = self.general.call(call)?;
            let own = reply_of(&found.reply, place, calls.len())?;
            same(&decoded(call, own)?, &decoded(call, &expected.reply)?)?;
            last_messages.insert(call.keys.iter().next(), expected.messages.clone());
            messages.extend(expected.messages);
            data = expected.data;
        }
        let (sent, all) = (sorted(&found.messages), sorted(&messages));
        same(&sent.0, &all.0)?;
        // A group may leave out the reminders that a later call for the same lock outdates.
        let last = sorted(&last_messages.into_values().flatten().collect::<Vec<_>>());
        let is_among = |some: &[_], all: &[_]| some.iter().all(|one| all.contains(one));
        if !is_among(&last.1, &sent.1) || !is_among(&sent.1, &all.1) {
            return same(&sent.1, &all.1);
        }
        same(&without_slack(found.data, &data), &data)
    }
}

/// The process that gets each message, and its text.
type Messages = Vec<(usize, String)>;

/// All other messages, and the reminders. Only the messages of one lock have an order.
fn sorted(messages: &[Value]) -> (Messages, Messages) {
    let mut all: Messages = messages.iter().filter_map(message).collect();
    all.sort();
    all.into_iter().partition(|(_, text)| !is_reminder(text))
}

/// A short path replies with a text where the general path has an array.
fn decoded(call: &Call, value: &Value) -> Result<String, String> {
    let reply = reply(value)?;
    Ok(if call.script.name().ends_with("acquire") {
        format!("{:?}", AcquireReply::decode(&reply))
    } else {
        format!("{:?}", ReleaseReply::decode(&reply))
    })
}

/// The short path of a semaphore keeps its keys up to 15 s longer on purpose.
fn without_slack(mut data: Snapshot, general: &Snapshot) -> Snapshot {
    for (key, item) in &mut data {
        let has_slack = key.0.starts_with(b"lh1:semaphore")
            && (key.0.ends_with(b":notes") || key.0.ends_with(b"}"));
        let expected = general.get(key).and_then(|it| it.expires_ms).filter(|_| has_slack);
        if let (Some(ms), Some(expected)) = (&mut item.expires_ms, expected)
            && (expected..=expected + 15_000).contains(ms)
        {
            *ms = expected;
        }
    }
    data
}

/// The clients of up to three locks of one kind.
struct Crowd {
    random: Rng,
    verbs: &'static Verbs,
    locks: usize,
    /// One client in this many has one of two shared owners.
    sharing: u32,
    sets_limits: bool,
    /// Those that have called and were not released, each with its lock. The oldest ones probably hold it.
    active: Vec<(usize, Client)>,
    ended: Vec<(usize, Client)>,
}

impl Crowd {
    fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let kinds =
            [&mutex::VERBS, &fair::VERBS, &rwlock::VERBS, &semaphore::VERBS, &semaphore::VERBS];
        let (verbs, locks) = (kinds[random.usize(0..kinds.len())], random.usize(1..=3));
        let (sharing, sets_limits) = ([2, 6, 6][random.usize(0..3)], random.bool());
        Self { random, verbs, locks, sharing, sets_limits, active: vec![], ended: vec![] }
    }

    fn keys(&self, lock: usize) -> Keys {
        let name = ["a", "b", "c"][lock].as_bytes();
        Keys::new(ObjectName { prefix: b"", kind: self.verbs.kind, group: None, name })
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.random.u32(0..count) == 0
    }

    fn size(&mut self) -> usize {
        [1, 1, 2, 3, 6][self.random.usize(0..5)]
    }

    fn newcomer(&mut self, lease_ms: u64) -> (usize, Client) {
        let number = self.random.u32(100..1_000_000_000);
        let share = match (self.verbs.kind, self.random.u8(0..8)) {
            ("semaphore", 0) => Share::Weight(self.random.u32(2..6)),
            ("semaphore", _) => Share::Weight(1),
            ("rwlock", 0..5) => Share::Read,
            ("mutex", 0) => Share::Passing,
            _ => Share::Exclusive,
        };
        let owner = if self.one_in(self.sharing) { self.random.u32(0..2) } else { number };
        let client = Client { number, owner, lease_ms, inbox: self.random.usize(0..3), share };
        let newcomer = (self.random.usize(0..self.locks), client);
        self.active.push(newcomer);
        newcomer
    }

    fn limit_or_pause(&mut self) -> Call {
        let (lock, limit) = (self.random.usize(0..self.locks), self.random.u32(1..6));
        if self.random.u8(0..3) == 0 {
            let caller = self.random.u64(..).to_string();
            let pause_ms = [0, 500, 20_000][self.random.usize(0..3)];
            return semaphore::pause(&self.keys(lock), &caller, pause_ms, terms_above(0));
        }
        semaphore::set_limit(&self.keys(lock), limit, terms_above(0))
    }

    fn acquires(&mut self, longest_queue: usize) -> Vec<Call> {
        let lease_ms = [1_000, 30_000, 30_000][self.random.usize(0..3)];
        let mode = match self.random.u8(0..8) {
            0 => Mode::Try,
            // With more waiters, each server would look at other random ones. Copies of ended calls can wait too.
            1 if self.active.len() < 10 && longest_queue <= SAMPLE_SIZE => {
                Mode::Wait { max_waiters: Some(2) }
            }
            _ => Mode::Wait { max_waiters: None },
        };
        let limit = (self.verbs.kind == "semaphore").then(|| if self.one_in(8) { 4 } else { 3 });
        let absent_ms = if self.verbs.kind == "fair" && self.one_in(3) { 4_000 } else { 0 };
        let size = self.size();
        let acquire = |_| {
            let known =
                self.active.iter().chain(&self.ended).filter(|it| it.1.lease_ms == lease_ms);
            let copy = self.random.choice(known.copied().collect::<Vec<_>>());
            let copy = copy.filter(|_| self.one_in(5));
            let (lock, client) = copy.unwrap_or_else(|| self.newcomer(lease_ms));
            let (keys, words, terms) = (self.keys(lock), client.words(), terms_above(0));
            let terms = WaiterTerms { terms, absent_ms, promised_ms: 0 };
            self.verbs.acquire(&keys, limit, words.acquisition(), mode, terms)
        };
        (0..size).map(acquire).collect()
    }

    fn releases(&mut self) -> Vec<Call> {
        let (late, at_least_ms) = (self.one_in(8), if self.one_in(8) { 900 } else { 0 });
        let size = self.size();
        let release = |_| {
            if self.active.is_empty() {
                self.newcomer(30_000);
            }
            if self.ended.is_empty() || !self.one_in(8) {
                let at = if self.one_in(4) { self.random.usize(0..self.active.len()) } else { 0 };
                self.ended.push(self.active.remove(at));
            }
            let (lock, client) = self.ended[self.ended.len() - 1];
            self.verbs.release(&self.keys(lock), &client.id(), late, at_least_ms, terms_above(0))
        };
        (0..size).map(release).collect()
    }
}
