//! The limit of a semaphore, and where it comes from (I22).

use std::cmp::Reverse;

use super::{LIMIT_MS, Lock};
use crate::client::{Client, Request};

/// How long a limit is remembered after `set_limit`.
const KEEP_LIMIT_MS: u64 = 30 * 24 * 3_600_000;
/// How long the numbers of processes are remembered while one of them is the limit.
const UNUSED_MS: u64 = 3_600_000;
/// A process that shows no sign of life for this long no longer counts.
const ABSENT_MS: u64 = 60_000;
/// How often signs of life are recorded.
const REVIEW_MS: u64 = 10_000;

/// What decides the limit, apart from the numbers of processes.
#[derive(Clone, Copy, Debug, Default)]
enum Rule {
    #[default]
    Lowest,
    /// A limit of unknown origin.
    AtMost(u32),
    Set(u32),
}

#[derive(Clone, Copy, Debug)]
struct Process {
    number: u32,
    inbox: usize,
    seen_ms: u64,
    /// Whether this is the number of its last call.
    is_current: bool,
}

#[derive(Debug, Default)]
pub(super) struct Origin {
    rule: Rule,
    processes: Vec<Process>,
    review_ms: u64,
    /// The limit after the last call that knew its origin.
    stored: Option<u32>,
}

impl Origin {
    pub(super) fn ends_ms(&self) -> impl Iterator<Item = u64> {
        self.processes.iter().map(|process| process.seen_ms + ABSENT_MS).chain([self.review_ms])
    }
}

impl Lock {
    /// The limit that applies to a call of this client.
    pub(crate) fn limit_for(&mut self, client: &Client, request: Request) -> u32 {
        if request.seeks_lowest {
            self.follow(client.inbox, request.limit);
        } else if self.limit.is_none() {
            self.origin = Origin::default();
            self.keep_limit(self.now_ms() + LIMIT_MS);
        }
        *self.limit.get_or_insert(request.limit)
    }

    pub(crate) fn set_limit(&mut self, limit: u32) -> bool {
        self.notice_foreign_limit();
        self.origin.rule = Rule::Set(limit);
        self.keep_limit(self.now_ms() + KEEP_LIMIT_MS);
        self.decide(limit);
        self.settle(&[]);
        false
    }

    pub(crate) fn reset_limit(&mut self, limit: u32) -> bool {
        self.notice_foreign_limit();
        self.review();
        self.origin.rule = Rule::Lowest;
        self.limit_until_ms = self.deadlines_ms().max().unwrap_or(0);
        self.decide(limit);
        self.settle(&[]);
        false
    }

    /// A limit that 9957db0 has set, which lacks its origin. Returns when the semaphore expires, or `None` if it doesn't exist.
    pub(crate) fn overwrite_limit(&mut self, limit: u32) -> Option<u64> {
        *self.limit.as_mut()? = limit;
        self.keep_limit(self.now_ms() + KEEP_LIMIT_MS);
        self.has_changed = true; // The story settles the queue with a release.
        self.settle(&[]);
        Some(self.limit_until_ms)
    }

    /// The least time for which the limit is remembered after a pause is ended.
    pub(super) fn idle_ms(&self) -> u64 {
        let is_set = self.knows_origin() && matches!(self.origin.rule, Rule::Set(_));
        let is_stated = self.origin.processes.iter().any(|one| Some(one.number) == self.limit);
        if is_stated && !is_set { UNUSED_MS } else { LIMIT_MS }
    }

    fn follow(&mut self, inbox: usize, number: u32) {
        self.notice_foreign_limit();
        let now = self.now_ms();
        let is_due = !(now + 1..=now + REVIEW_MS).contains(&self.origin.review_ms);
        if is_due {
            self.review();
        }
        if self.count_in(Process { number, inbox, seen_ms: now, is_current: true }) || is_due {
            self.decide(number);
        }
    }

    fn notice_foreign_limit(&mut self) {
        let Some(limit) = self.limit else { return self.origin = Origin::default() };
        if !self.knows_origin() {
            (self.origin.rule, self.origin.review_ms) = (Rule::AtMost(limit), 0);
        }
    }

    fn knows_origin(&self) -> bool {
        self.origin.stored.is_some() && self.origin.stored == self.limit
    }

    fn review(&mut self) {
        let (now, listening) = (self.now_ms(), self.listening);
        let processes = &mut self.origin.processes;
        for process in processes.iter_mut().filter(|one| one.is_current) {
            let was_there = process.seen_ms + REVIEW_MS >= self.origin.review_ms;
            if listening[process.inbox] {
                process.seen_ms = now;
            } else if was_there {
                process.seen_ms = process.seen_ms.max(now - REVIEW_MS);
            }
        }
        processes.retain(|process| process.seen_ms + ABSENT_MS > now);
        self.origin.review_ms = now + REVIEW_MS;
    }

    /// Returns whether the list of processes has changed.
    fn count_in(&mut self, caller: Process) -> bool {
        let (processes, mut has_changed) = (&mut self.origin.processes, false);
        for process in processes.iter_mut().filter(|one| one.inbox == caller.inbox) {
            has_changed |= process.is_current != (process.number == caller.number);
            process.is_current = process.number == caller.number;
        }
        let own = processes.iter().position(|one| one.inbox == caller.inbox && one.is_current);
        if own.is_none() && processes.len() < self.most_processes {
            processes.push(caller);
            return true;
        }
        let importance = |at: &usize| (Reverse(processes[*at].number), processes[*at].seen_ms);
        let at = own.or((0..processes.len()).min_by_key(importance)).expect("the list is full");
        let Process { number, seen_ms, .. } = processes[at];
        let is_stale = number == caller.number && seen_ms + REVIEW_MS <= caller.seen_ms;
        if is_stale || number > caller.number {
            processes[at] = caller;
            return true;
        }
        has_changed
    }

    fn decide(&mut self, fallback: u32) {
        let lowest = self.origin.processes.iter().map(|process| process.number).min();
        let (limit, keep_ms) = match (self.origin.rule, lowest) {
            (Rule::Lowest, Some(lowest)) => (lowest, UNUSED_MS),
            (Rule::AtMost(bound), Some(lowest)) if lowest <= bound => (lowest, UNUSED_MS),
            (Rule::Lowest, None) => (fallback, LIMIT_MS),
            (Rule::AtMost(limit) | Rule::Set(limit), _) => (limit, LIMIT_MS),
        };
        self.keep_limit(self.now_ms() + keep_ms);
        (self.limit, self.origin.stored) = (Some(limit), Some(limit));
    }
}
