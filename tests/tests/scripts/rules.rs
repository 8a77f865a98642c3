//! A model of the scripts. It computes who holds a lock, who waits for it, and which replies and messages a call must
//! produce.
//!
//! The model is simple because it does not use keys, optimise anything, or remove old data in steps.

mod changes;
mod holds;
mod latch;
mod limit;
mod pause;
mod queue;
mod several;
mod verbs;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::client::Client;
pub(crate) use latch::{KEPT_MS, Latch};
pub(crate) use pause::PAUSE_ID;
pub(crate) use several::{Part, take_all};

/// A waiter that has not called for this long counts as dead.
pub(crate) const WAIT_MS: u64 = 10_000;
/// The longest time between two checks of a waiter.
pub(crate) const CHECK_MS: u64 = 1_000;
/// The lease of a grant that is announced by a message.
pub(crate) const GRANT_MS: u64 = 2_000;
/// How long the last fencing token is remembered.
pub(crate) const FENCE_MS: u64 = 20_000;
/// How long an unused semaphore remembers its limit at least.
const LIMIT_MS: u64 = 60_000;
/// How much longer it may remember the limit.
const LIMIT_SLACK_MS: u64 = 15_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Mutex and fair lock.
    #[default]
    Exclusive,
    ReadWrite,
    Semaphore,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Hold {
    pub(crate) client: Client,
    pub(crate) since_ms: u64,
    pub(crate) until_ms: u64,
    pub(crate) token: u64,
    pub(crate) weight: u32,
    /// It was released before `hold_at_least` was over. Nobody holds it any more, but it still excludes others.
    pub(crate) cools: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiter {
    pub(crate) client: Client,
    pub(crate) ticket: u64,
    pub(crate) alive_until_ms: u64,
    /// Until then, it is not passed even if it receives no messages.
    expected_until_ms: u64,
}

/// Remembers how an acquisition has ended, for copies of calls that arrive late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    Cancelled(u32),
    Adopted(u32),
    Forced(u32),
    /// The operator with the first number has ended the acquisition with the second one.
    EndedBy(u32, u32),
    /// The call with this number has paused or resumed a semaphore.
    PauseSet(u32),
}

/// One lock.
#[derive(Debug, Default)]
pub(crate) struct Lock {
    pub(crate) kind: Kind,
    pub(crate) now_us: u64,
    /// Which processes receive messages.
    pub(crate) listening: [bool; 3],
    /// The highest fencing token that the caller has seen.
    pub(crate) floor: u64,
    /// How long the lock waits for the waiters of the present call if they are absent.
    pub(crate) absent_ms: u64,
    /// Whether the process that makes the present call receives no messages.
    polls: bool,
    /// How many holds an owner may have.
    pub(crate) most_entries: usize,
    /// All holds, the oldest first.
    pub(crate) holds: Vec<Hold>,
    /// All waiters, by their tickets.
    pub(crate) waiters: Vec<Waiter>,
    /// Whether the present call is a release, or has taken a waiter out of the queue.
    has_changed: bool,
    last_ticket: u64,
    queue_until_ms: u64,
    /// When `:timeout` expires. That differs from `:queue` after one of the two was lost.
    timeouts_until_ms: u64,
    has_lost_queue: bool,
    /// The last fencing token, or 0 if it was forgotten.
    pub(crate) token: u64,
    token_until_ms: u64,
    marks: BTreeMap<Mark, u64>,
    marks_until_ms: u64,
    limit: Option<u32>,
    limit_until_ms: u64,
    origin: limit::Origin,
    pause: Option<pause::Pause>,
    /// How many numbers of processes a semaphore remembers.
    pub(crate) most_processes: usize,
    /// Acquisitions and owners that have expired or were lost, but may still be in the data for a while.
    remains: BTreeSet<u32>,
    /// Whether they may stay for long, because keys were lost or are cleaned up in small steps.
    pub(crate) keeps_remains: bool,
    /// The messages of the last call, each with the number of the process.
    pub(crate) pushes: Vec<(usize, String)>,
}

impl Lock {
    pub(crate) fn new(kind: Kind) -> Self {
        Self { kind, most_entries: 64, most_processes: 32, ..Self::default() }
    }

    pub(crate) fn set_time(&mut self, now_us: u64) {
        (self.now_us, self.has_changed) = (now_us, false);
        let now = self.now_ms();
        let all = std::mem::take(&mut self.holds).into_iter();
        let (expired, holds): (Vec<Hold>, _) = all.partition(|hold| hold.until_ms <= now);
        self.holds = holds;
        self.pause = self.pause.filter(|pause| pause.until_ms > now);
        self.leave_remains(expired.iter().map(|hold| hold.client));
        if self.queue_until_ms <= now {
            let expired = std::mem::take(&mut self.waiters);
            // I10: the `:timeout` of a lost queue can outlast the next queue too.
            if self.has_lost_queue {
                self.leave_remains(expired.iter().map(|waiter| waiter.client));
            }
        }
        if self.timeouts_until_ms <= now {
            self.forget_timeouts();
        }
        if self.token_until_ms <= now {
            self.token = 0;
        }
        if self.marks_until_ms <= now {
            self.marks.clear();
        }
        self.limit = self.limit.filter(|_| self.limit_until_ms > now);
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_us / 1_000
    }

    /// All times at which something expires.
    pub(crate) fn ends_ms(&self) -> Vec<u64> {
        let others =
            [self.queue_until_ms, self.timeouts_until_ms, self.token_until_ms, self.marks_until_ms];
        let waiters =
            self.waiters.iter().flat_map(|one| [one.alive_until_ms, one.expected_until_ms]);
        let holds = self.deadlines_ms();
        let others = others.into_iter().chain(self.origin.ends_ms());
        holds.chain(waiters).chain(self.marks.values().copied()).chain(others).collect()
    }

    /// The time in which it is open whether the limit is still remembered.
    pub(crate) fn unclear_ms(&self) -> RangeInclusive<u64> {
        let from = if self.limit.is_some() { self.limit_until_ms } else { u64::MAX };
        from..=from.saturating_add(LIMIT_SLACK_MS)
    }

    pub(crate) fn has_marks(&self) -> bool {
        !self.marks.is_empty()
    }

    /// Loses a key: the holds, the queue, the deadlines of the queue, the token or the marks.
    pub(crate) fn lose(&mut self, key: usize) {
        match key {
            0 => {
                let lost = std::mem::take(&mut self.holds);
                self.leave_remains(lost.iter().map(|hold| hold.client));
                (self.limit, self.limit_until_ms) = (None, 0);
                self.pause = None;
                self.keeps_remains = true;
            }
            1 => {
                let lost = std::mem::take(&mut self.waiters);
                self.leave_remains(lost.iter().map(|waiter| waiter.client));
                (self.queue_until_ms, self.has_lost_queue) = (0, true);
                self.keeps_remains = true;
            }
            2 => self.forget_timeouts(),
            3 => self.token = 0,
            _ => self.marks.clear(),
        }
    }

    /// A waiter without a deadline counts as dead.
    fn forget_timeouts(&mut self) {
        self.waiters.iter_mut().for_each(|waiter| waiter.alive_until_ms = 0);
        (self.last_ticket, self.timeouts_until_ms) = (0, 0);
    }
}

/// Old entries in the data.
impl Lock {
    fn leave_remains(&mut self, clients: impl Iterator<Item = Client>) {
        self.remains.extend(clients.flat_map(|client| [client.number, client.owner]));
    }

    /// A call has removed expired entries. This does not apply to a mutex, whose key expires as a whole.
    fn clear_remains(&mut self) {
        if self.kind != Kind::Exclusive && !self.keeps_remains {
            self.remains.clear();
        }
    }

    /// Whether an acquisition has expired or was lost, and may still be in the data.
    pub(crate) fn remains(&self, client: &Client) -> bool {
        self.remains.contains(&client.number)
    }

    /// Whether the data may name this acquisition or owner.
    pub(crate) fn may_name(&self, number: u32) -> bool {
        let holds = self.holds.iter().any(|hold| {
            let forgets_owner = hold.cools && self.kind != Kind::Exclusive;
            hold.client.number == number || (hold.client.owner == number && !forgets_owner)
        });
        let has_number = |client: &Client| [client.number, client.owner].contains(&number);
        holds
            || self.waiters.iter().any(|waiter| has_number(&waiter.client))
            || self.remains.contains(&number)
    }
}
