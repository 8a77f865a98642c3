//! Acquires, releases and pushes that travel together: one run of a script serves all calls that have the same options.
//!
//! `lib/group.lua` describes the order of keys and arguments.
//!
//! The scripts `acquire` and `release` try fast paths first, which handle one usual case with fewer commands. The slow
//! path handles a lock in any state. (The scripts call them *short* and *general*.) A fast path has the same effect as the slow
//! path, or changes nothing. It may differ only in these ways:
//!
//! - It leaves expired holds, or the `:timeout` of a lost queue, to a later call.
//! - It leaves a token unstored, or leaves out a reminder that the same group outdates.
//! - It reports a full queue on a full server.
//! - It releases a mutex in the millisecond in which that expires.
//! - It keeps an idle semaphore 15 s longer, or its `:notes` only for the usual minute.
//!
//! Redis does not roll a script back if it refuses a command. So on a fast path, a waiter leaves the queue only when its
//! hold is stored, and the message comes last.

use std::ptr;

use crate::call::{Call, Words};
use crate::kinds::kinds;
use crate::queue;

/// The places of the arguments that every such script begins with. The options follow.
const TERMS: usize = 0;
const OPTIONS: usize = 2;

/// One character counts the calls of a lock, and Lua can pass only some thousand keys to a command.
const MAX_GROUP_SIZE: usize = 64;
const TYPICAL_GROUP_SIZE: usize = 32;

/// Calls of the same script with the same options, to be sent as one. Each of them has a `T`.
#[derive(Debug)]
pub struct Group<'a, T> {
    /// The calls of a lock follow each other, in the order in which they were added.
    members: Vec<(&'a Call, T)>,
    /// The first key of each lock, and how many calls it has.
    locks: Vec<(&'a [u8], u8)>,
    /// How many arguments they share.
    shared: usize,
    /// The call with the highest floor for tokens, whose terms apply to all.
    newest: &'a Call,
    /// The shared arguments of `newest`, as bytes. Most calls have the same bytes, so one comparison accepts them.
    head: &'a [u8],
}

/// Whether a call can join a [`Group`]. Those that serve many acquisitions travel alone.
pub fn takes(call: &Call) -> bool {
    own_words(call).is_some()
}

/// How many of a call's last arguments are its own.
fn own_words(call: &Call) -> Option<usize> {
    if queue::is_small_push(call) {
        return Some(5);
    }
    kinds().find_map(|verbs| {
        let (acquires, releases) =
            (ptr::eq(verbs.acquire, call.script), ptr::eq(verbs.release, call.script));
        acquires.then_some(3).or(releases.then_some(1))
    })
}

fn lock_of(call: &Call) -> &[u8] {
    call.keys.get(0)
}

/// The floor of a call's terms, in a form that sorts like its number, and the other terms.
fn terms_of(call: &Call) -> ((usize, &[u8]), &[u8]) {
    let terms = call.args.get(TERMS);
    let digits = terms.iter().take_while(|byte| byte.is_ascii_digit()).count();
    ((digits, &terms[..digits]), &terms[digits..])
}

/// Adds the first word of each row, then the second one, and so on.
fn push_columns<'a>(words: &mut Words, mut rows: Vec<impl Iterator<Item = &'a [u8]>>) {
    while rows.iter_mut().all(|row| row.next().map(|word| words.push_bytes(word)).is_some()) {}
}

impl<'a, T> Group<'a, T> {
    /// A group of one call.
    ///
    /// # Panics
    /// If the call has to travel alone: see [`takes`].
    pub fn new(call: &'a Call, tag: T) -> Self {
        let own = own_words(call).expect("only calls that `takes` accepts");
        let (mut members, mut locks) =
            (Vec::with_capacity(TYPICAL_GROUP_SIZE), Vec::with_capacity(TYPICAL_GROUP_SIZE));
        members.push((call, tag));
        locks.push((lock_of(call), 1));
        let shared = call.args.len() - own;
        Self { members, locks, shared, newest: call, head: call.args.head(shared) }
    }

    /// Whether there is room, and this call has the script and the options of the others.
    pub fn accepts(&self, call: &Call) -> bool {
        self.members.len() < MAX_GROUP_SIZE
            && ptr::eq(call.script, self.newest.script)
            && call.args.len() == self.newest.args.len()
            && (call.args.begins_with(self.head) || self.differs_only_in_floor(call))
    }

    fn options_of<'b>(&self, call: &'b Call) -> impl Iterator<Item = &'b [u8]> {
        call.args.iter().take(self.shared).skip(OPTIONS)
    }

    fn differs_only_in_floor(&self, call: &Call) -> bool {
        self.options_of(call).eq(self.options_of(self.newest))
            && terms_of(call).1 == terms_of(self.newest).1
    }

    /// Adds a call that the group [accepts](Self::accepts). It runs after the others for its lock.
    pub fn add(&mut self, call: &'a Call, tag: T) {
        debug_assert!(self.accepts(call));
        if !call.args.begins_with(self.head) && terms_of(call).0 > terms_of(self.newest).0 {
            (self.newest, self.head) = (call, call.args.head(self.shared));
        }
        let lock = lock_of(call);
        // The names of locks often begin alike.
        let is_same = |other: &[u8]| other.last_chunk::<8>() == lock.last_chunk() && other == lock;
        let Some(at) = self.locks.iter().position(|(other, _)| is_same(other)) else {
            self.locks.push((lock, 1));
            return self.members.push((call, tag));
        };
        let end = self.locks[..=at].iter().map(|(_, calls)| usize::from(*calls)).sum();
        self.locks[at].1 += 1;
        self.members.insert(end, (call, tag));
    }

    /// The calls, in the order of their replies.
    pub fn members(&self) -> &[(&'a Call, T)] {
        &self.members
    }

    /// One call for all of them. If there are several, its reply is an array with the reply or the error of each, or a
    /// text that is the reply to all.
    pub fn call(&self) -> Call {
        let Call { script, keys, args } = self.newest;
        let sizes: Vec<u8> = self.locks.iter().map(|(_, calls)| b'0' + calls).collect();
        let mut next = 0;
        let firsts = self.locks.iter().map(|(_, calls)| {
            let (first, _) = self.members[next];
            next += usize::from(*calls);
            first.keys.iter()
        });
        let mut all_keys = Words::with_room(keys.len() * self.locks.len());
        push_columns(&mut all_keys, firsts.collect());
        let mut words = Words::with_room(args.len() + 3 * self.members.len())
            .with(args.get(TERMS))
            .with(&*sizes)
            .with_all(self.options_of(self.newest));
        let own = self.members.iter().map(|(call, _)| call.args.iter().skip(self.shared));
        push_columns(&mut words, own.collect());
        Call { script, keys: all_keys, args: words }
    }
}
