//! Random sequences of calls by a few clients. Each reply is compared with the model in `rules`.
//!
//! A sequence is a list of numbers, and each number is the seed of one step. So any steps can be left out to find a
//! shorter sequence that still fails.

mod calls;
pub(crate) mod cases;
mod changes;
mod latch;
mod pages;

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};

use fastrand::Rng;
use leasehold_lua::reply::{DecodeError, ReleaseReply};
use leasehold_lua::{Call, Keys, ObjectName, Reply, Terms, Verbs, fair, mutex, rwlock, semaphore};
use leasehold_testing::Snapshot;
use redis::{Value, cmd};

use crate::client::{Client, INBOXES, Request};
use crate::rules::{CHECK_MS, FENCE_MS, GRANT_MS, Kind, Latch, Lock, Part, WAIT_MS};
use crate::server::{Outcome, Redis, evaluate, reply};

pub(crate) const START_US: u64 = 1_780_000_000_000_000;
const HOUR_US: u64 = 3_600_000_000;

pub(crate) const MUTEX: usize = 0;
pub(crate) const RWLOCK: usize = 2;
pub(crate) const SEMAPHORE: usize = 3;
// These two are not locks, but a sequence can use latches and multi-locks too.
pub(crate) const LATCH: usize = 4;
pub(crate) const SEVERAL: usize = 5;

const VERBS: [&Verbs; 4] = [&mutex::VERBS, &fair::VERBS, &rwlock::VERBS, &semaphore::VERBS];
const KINDS: [Kind; 4] = [Kind::Exclusive, Kind::Exclusive, Kind::ReadWrite, Kind::Semaphore];

/// A description of all steps, if it is needed.
pub(crate) type Log = Option<String>;

pub(crate) struct Story<'a> {
    server: &'a mut dyn Redis,
    random: Rng,
    has_small_bounds: bool,
    /// Whether keys are lost. Otherwise, the clock may be set back. With both, the model could not predict the replies.
    loses_keys: bool,
    /// Whether most calls for a semaphore let the lowest number of the live processes apply. Otherwise, none does.
    seeks_lowest: bool,
    /// Whether keys contain foreign data. Then the replies are not compared with the model.
    is_damaged: bool,
    pub(crate) now_us: u64,
    /// The latest time at which something has expired. The clock is never set back before it.
    expired_ms: u64,
    /// The locks that most calls use.
    subjects: Vec<usize>,
    locks: Vec<Lock>,
    latch: Latch,
    known: [Vec<Client>; 4],
    /// The last ticket that each waiter has received.
    tickets: BTreeMap<u32, u64>,
    tokens: Vec<u64>,
    /// The two clients of the last call of each sort, to send a copy of the call later.
    pairs: BTreeMap<(usize, usize), (Client, Client)>,
    parts: Vec<Part>,
    messages: Vec<(usize, String)>,
    data: Snapshot,
    log: Log,
}

impl<'a> Story<'a> {
    pub(crate) fn new(server: &'a mut dyn Redis, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let (count, loses_keys) = (random.usize(1..=2), random.bool());
        let mut story = Self {
            subjects: random.choose_multiple(0..=SEVERAL, count),
            seeks_lowest: random.bool(),
            random,
            server,
            has_small_bounds: false,
            loses_keys,
            is_damaged: false,
            now_us: 0,
            expired_ms: 0,
            locks: KINDS.map(Lock::new).into(),
            latch: Latch::default(),
            known: Default::default(),
            tickets: BTreeMap::new(),
            tokens: vec![1],
            pairs: BTreeMap::new(),
            parts: vec![],
            messages: vec![],
            data: Snapshot::new(),
            log: None,
        };
        story.set_clock(START_US);
        story.server.ask(&cmd("FLUSHALL")).expect("an empty server");
        (0..INBOXES.len()).for_each(|inbox| story.listen(inbox, true));
        story
    }

    /// Prepares for a server whose script calls do only a little work at once.
    pub(crate) fn in_small_steps(mut self) -> Self {
        self.has_small_bounds = true;
        for lock in &mut self.locks {
            (lock.most_entries, lock.most_processes, lock.keeps_remains) = (3, 2, true);
        }
        self
    }

    pub(crate) fn about(mut self, subjects: &[usize]) -> Self {
        self.subjects = subjects.to_vec();
        self
    }

    /// Writes foreign data into the keys. The model does not cover this, so only two servers can be compared.
    pub(crate) fn with_damage(mut self) -> Self {
        self.is_damaged = true;
        self
    }

    /// Runs the steps, and stops at the first difference between the server and the model.
    pub(crate) fn play(mut self, steps: &[u64], log: Log) -> Outcome {
        self.log = log;
        for step in steps {
            self.random.seed(*step);
            let result = self.step();
            if !self.is_damaged {
                result.map_err(|problem| self.log.take().unwrap_or_default() + &problem)?;
            }
        }
        Ok(())
    }

    fn log(&mut self, what: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            writeln!(log, "{}", what()).expect("a string");
        }
    }

    fn step(&mut self) -> Outcome {
        let ahead = self.random.u64(1..3_000);
        self.set_clock(self.now_us + ahead);
        match self.random.u8(0..40) {
            0..=7 => self.jump(),
            8 | 9 => self.change_inbox(),
            10 if self.loses_keys => self.lose_random_key()?,
            11 | 12 if self.is_damaged => self.damage_a_key()?,
            _ => self.call()?,
        }
        self.check_effects()
    }

    /// Returns `true` with a probability of 1 in `count`.
    fn one_in(&mut self, count: u32) -> bool {
        self.random.u32(0..count) == 0
    }

    fn choose<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.usize(0..all.len())]
    }
}

/// Events between the calls.
impl Story<'_> {
    /// Sets the clock to this time, or to a slightly later one if something expires in the same millisecond.
    pub(crate) fn set_clock(&mut self, mut now_us: u64) {
        let (ends, unclear) = (self.ends_ms(), self.locks[SEMAPHORE].unclear_ms());
        loop {
            let now_ms = now_us / 1_000;
            let is_unclear = unclear.contains(&now_ms);
            if self.is_damaged || !(is_unclear || ends.contains(&now_ms)) {
                break;
            }
            now_us = (if is_unclear { *unclear.end() } else { now_ms } + 1) * 1_000;
        }
        let expired = ends.into_iter().chain([*unclear.end()]).filter(|end| *end <= now_us / 1_000);
        self.expired_ms = expired.fold(self.expired_ms, u64::max);
        self.now_us = now_us;
        self.server.set_time(now_us);
        self.locks.iter_mut().for_each(|lock| lock.set_time(now_us));
        self.latch.set_time(now_us);
    }

    fn ends_ms(&self) -> Vec<u64> {
        self.locks.iter().flat_map(Lock::ends_ms).chain(self.latch.ends_ms()).collect()
    }

    /// Moves the clock, usually to a time shortly before or after something expires.
    fn jump(&mut self) {
        let now_ms = self.now_us / 1_000;
        let mut ends = self.ends_ms();
        ends.retain(|end| *end > now_ms && *end < now_ms + 100_000);
        let may_go_back = !self.loses_keys && !self.locks.iter().any(Lock::has_marks);
        let to_ms = match self.random.u8(0..8) {
            0 if may_go_back => (now_ms - self.random.u64(1..3_000)).max(self.expired_ms + 1),
            1 | 2 => now_ms + self.random.u64(1..12_000),
            _ if ends.is_empty() => now_ms + 500,
            _ => self.choose(&ends) + self.choose(&[0, 2, 2, 2]) - 1,
        };
        self.set_clock(to_ms * 1_000);
        self.log(|| format!("the clock shows {to_ms}"));
    }

    /// Connects or disconnects the inbox of a process.
    fn change_inbox(&mut self) {
        let (inbox, is_on) = (self.random.usize(0..INBOXES.len()), !self.one_in(3));
        self.listen(inbox, is_on);
        self.log(|| format!("{} is open: {is_on}", INBOXES[inbox]));
    }

    fn listen(&mut self, inbox: usize, is_on: bool) {
        self.server.listen(INBOXES[inbox], is_on);
        self.locks.iter_mut().for_each(|lock| lock.listening[inbox] = is_on);
        self.latch.listening[inbox] = is_on;
    }

    fn lose_random_key(&mut self) -> Outcome {
        let (at, which) = (self.choose(&self.subjects.clone()), self.random.usize(0..5));
        self.lose(at, which)
    }

    pub(crate) fn lose(&mut self, at: usize, which: usize) -> Outcome {
        let key = if at >= LATCH {
            self.latch.lose(which % 3);
            latch::keys()[which % 3].clone()
        } else {
            let Keys { holds, queue, timeouts, token, gone, .. } = keys(at);
            self.locks[at].lose(which);
            [holds, queue, timeouts, token, gone][which].clone()
        };
        self.log(|| format!("lost: {}", key.escape_ascii()));
        self.server.ask(cmd("DEL").arg(&*key)).map(drop)
    }

    fn damage_a_key(&mut self) -> Outcome {
        let at = self.choose(&self.subjects.clone()).min(SEMAPHORE);
        let Keys { holds, queue, timeouts, token, gone, notes } = keys(at);
        let key = &[holds, queue, timeouts, token, gone, notes][self.random.usize(0..6)];
        let damage = match self.random.u8(0..3) {
            0 => cmd("SET").arg(&**key).arg("junk").arg("PX").arg(300).take(),
            1 => cmd("HSET").arg(&**key).arg("junk").arg("junk").take(),
            _ => cmd("ZADD").arg(&**key).arg(7).arg("junk").take(),
        };
        self.server.ask(&damage).map(drop)
    }
}

/// Calls to the server.
impl Story<'_> {
    pub(crate) fn once<R>(
        &mut self,
        call: &Call,
        decode: fn(&Reply) -> Result<R, DecodeError>,
    ) -> Result<R, String> {
        let mut seen = self.server.ask(&evaluate(call))?;
        if matches!(&seen.reply, Value::ServerError(error) if error.code() == "NOSCRIPT") {
            self.server.ask(cmd("SCRIPT").arg("LOAD").arg(call.script.source()))?;
            seen = self.server.ask(&evaluate(call))?;
        }
        self.log(|| {
            let words = call.args.iter().map(|word| word.escape_ascii().to_string());
            let words = words.collect::<Vec<_>>().join(" ");
            format!("{} {words}\n    {:?}", call.script.name(), seen.reply)
        });
        self.messages.extend(seen.messages.iter().filter_map(message));
        self.data = seen.data;
        decode(&reply(&seen.reply)?).map_err(|error| error.to_string())
    }

    /// Sends a call, and repeats it while the reply asks for that (I18). The model does everything at once. If it gets
    /// the same number of calls, its last reply is the same.
    fn ask<R: PartialEq + Debug>(
        &mut self,
        call: &Call,
        decode: fn(&Reply) -> Result<R, DecodeError>,
        mut again: impl FnMut(&R) -> bool,
        rules: impl Fn(&mut Self) -> R,
    ) -> Outcome {
        let mut rounds = 1;
        for _ in 0..100 {
            let (reply, expected) = (self.once(call, decode)?, rules(self));
            // Repeat it once more after the last step, because the client may now join a hold that this step has
            // granted.
            rounds = if again(&reply) { 2 } else { rounds - 1 };
            if rounds == 0 {
                return same(&reply, &expected);
            }
        }
        Err(format!("{} never stops asking to be called again", call.script.name()))
    }

    /// Sends a call that completes its own work at once. If there are more waiters to grant the lock to, another call
    /// does that.
    fn ask_once<R>(
        &mut self,
        at: usize,
        call: &Call,
        decode: fn(&Reply) -> Result<R, DecodeError>,
        again: fn(&mut R) -> &mut bool,
    ) -> Result<R, String> {
        let mut reply = self.once(call, decode)?;
        if std::mem::take(again(&mut reply)) {
            self.settle(at)?;
        }
        Ok(reply)
    }

    /// Grants the lock to waiters until the queue is up to date, by releasing an unknown hold.
    fn settle(&mut self, at: usize) -> Outcome {
        let terms = terms_above(self.locks[at].floor);
        let call = VERBS[at].release(&keys(at), b"nobody|1|1|", false, 0, terms);
        for _ in 0..100 {
            if !self.once(&call, ReleaseReply::decode)?.again() {
                return Ok(());
            }
        }
        Err("a release never stops asking to be called again".to_owned())
    }

    /// The session's settings for a call, with a random floor for the fencing token.
    fn terms(&mut self, locks: &[usize]) -> Terms {
        let floor = match self.random.u8(0..60) {
            0..15 => self.tokens.iter().copied().fold(0, u64::max),
            15 => self.now_us + HOUR_US,
            16..18 => self.now_us + 48 * HOUR_US,
            _ => 0,
        };
        locks.iter().for_each(|at| self.locks[*at].floor = floor);
        terms_above(floor)
    }

    /// Checks that the right messages were sent, that every key expires (I17), and that the data contains no old names.
    pub(crate) fn check_effects(&mut self) -> Outcome {
        let mut messages = std::mem::take(&mut self.messages);
        let mut expected = std::mem::take(&mut self.latch.pushes);
        self.locks.iter_mut().for_each(|lock| expected.append(&mut lock.pushes));
        // A call that is repeated may repeat its reminder, or send one to a waiter whose grant comes next.
        if self.has_small_bounds {
            for all in [&mut messages, &mut expected] {
                all.retain(|(_, text)| !is_reminder(text));
            }
        }
        messages.sort();
        expected.sort();
        same(&messages, &expected)?;
        for (key, item) in std::mem::take(&mut self.data) {
            if item.expires_ms.is_none() {
                return Err(format!("{key:?} never expires"));
            }
            let is_marks = key.0.ends_with(b":gone") || key.0.ends_with(b":token");
            // If calls do little work at once, old waiters of a latch may remain for a while.
            if is_marks || (self.has_small_bounds && key.0.ends_with(b":waiters")) {
                continue;
            }
            let text = format!("{:?}", item.value);
            let mut names = text.split('@').skip(1).step_by(2).filter_map(|name| name.parse().ok());
            let may_remain = |name| {
                self.latch.may_name(name) || self.locks.iter().any(|lock| lock.may_name(name))
            };
            if let Some(name) = names.find(|name| !may_remain(*name)) {
                return Err(format!("{key:?} still names {name}: {text}"));
            }
        }
        Ok(())
    }
}

pub(crate) fn terms_above(floor: u64) -> Terms {
    Terms { wait_ms: WAIT_MS, check_ms: CHECK_MS, grant_ms: GRANT_MS, fence_ms: FENCE_MS, floor }
}

pub(crate) fn keys(at: usize) -> Keys {
    Keys::new(ObjectName { prefix: b"", kind: VERBS[at].kind, group: None, name: b"n" })
}

fn verbs(at: usize, request: Request) -> &'static Verbs {
    if at == SEMAPHORE && request.seeks_lowest { &semaphore::LOWEST } else { VERBS[at] }
}

fn limit(at: usize, request: Request) -> Option<u32> {
    (KINDS[at] == Kind::Semaphore).then_some(request.limit)
}

/// Whether a message tells the first waiter when a hold ends.
pub(crate) fn is_reminder(text: &str) -> bool {
    matches!(text.split(' ').collect::<Vec<_>>()[..], [_, "4", _, "0"])
}

/// The process that gets a message, and its text.
pub(crate) fn message(value: &Value) -> Option<(usize, String)> {
    let Value::Push { data, .. } = value else { return None };
    let [Value::BulkString(channel), Value::BulkString(payload)] = &data[..] else { return None };
    let inbox = INBOXES.iter().position(|inbox| inbox.as_bytes() == channel)?;
    Some((inbox, String::from_utf8_lossy(payload).into_owned()))
}

pub(crate) fn same<T: PartialEq + Debug>(server: &T, rules: &T) -> Outcome {
    let is_same = server == rules;
    is_same.then_some(()).ok_or_else(|| format!("actual:   {server:?}\nexpected: {rules:?}"))
}
