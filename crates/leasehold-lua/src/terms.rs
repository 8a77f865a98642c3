//! The arguments that the calls of all primitives share.

use crate::call::{Word, Words};

/// The settings of the caller's session that scripts need.
#[derive(Debug, Clone, Copy)]
pub struct Terms {
    /// A waiter that is silent for this long counts as dead.
    pub wait_ms: u64,
    /// The longest pause between two checks of a waiter.
    pub check_ms: u64,
    /// The lease of a grant that is announced by a message.
    pub grant_ms: u64,
    /// How long the token key is kept after the last new token. With 0, only as long as the next token needs it.
    pub fence_ms: u64,
    /// The highest fencing token this client has seen.
    pub floor: u64,
}

impl Word for Terms {
    fn write_to(&self, buffer: &mut Vec<u8>) {
        let Self { wait_ms, check_ms, grant_ms, fence_ms, floor } = self;
        floor.write_to(buffer);
        for number in [fence_ms, wait_ms, check_ms, grant_ms] {
            buffer.push(b' ');
            number.write_to(buffer);
        }
    }
}

/// The terms of an acquire or a check. Only the scripts of the mutex and the fair lock can wait for absent waiters.
#[derive(Debug, Clone, Copy)]
pub struct WaiterTerms {
    /// Those of the session.
    pub terms: Terms,
    /// The waiters are not skipped for this long after the call, even if they don't listen.
    pub absent_ms: u64,
    /// The server's time until which their previous call made the lock wait, or 0. If Redis has forgotten that, the lock
    /// stays closed until then, so that others can return too.
    pub promised_ms: u64,
}

impl From<Terms> for WaiterTerms {
    fn from(terms: Terms) -> Self {
        Self { terms, absent_ms: 0, promised_ms: 0 }
    }
}

impl Word for WaiterTerms {
    fn write_to(&self, buffer: &mut Vec<u8>) {
        let Self { terms, absent_ms, promised_ms } = *self;
        Terms { wait_ms: terms.wait_ms.max(absent_ms), ..terms }.write_to(buffer);
        if absent_ms > 0 {
            buffer.extend(format!(" {absent_ms} {promised_ms}").bytes());
        }
    }
}

/// One acquisition.
#[derive(Debug, Clone, Copy)]
pub struct Acquisition<'a> {
    /// `uuid|lease_ms|share|inbox`.
    pub id: &'a [u8],
    /// The owner, who can acquire the same lock again.
    pub owner: &'a str,
    /// Description of the holder.
    pub note: &'a [u8],
    /// Length of the lease; the same as in the id.
    pub lease_ms: u64,
}

impl Acquisition<'_> {
    /// The arguments of its acquire.
    pub(crate) fn acquire_args(
        self,
        terms: WaiterTerms,
        mode: impl Word,
        limit: Option<Limit>,
    ) -> Words {
        let shared = alone(terms).with(self.lease_ms).with(mode).with_all(limit);
        shared.with(self.id).with(self.owner).with(self.note)
    }

    /// The arguments with which it is adopted, or begins as part of a multi-lock.
    pub(crate) fn args(self) -> Words {
        Words::new().with(self.id).with(self.owner).with(self.note).with(self.lease_ms)
    }
}

/// The first arguments of an acquire or a release, which is a [group](crate::group) of one lock with one call.
pub(crate) fn alone(terms: impl Word) -> Words {
    Words::new().with(terms).with("1")
}

/// A limit as the scripts read it: with a sign if it is the number of one process, and the lowest of those applies.
pub(crate) struct Limit {
    pub(crate) number: u32,
    pub(crate) sign: Option<u8>,
}

impl Word for Limit {
    fn write_to(&self, buffer: &mut Vec<u8>) {
        buffer.extend(self.sign);
        self.number.write_to(buffer);
    }
}

/// Whether an acquire may wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The call enters the queue if it has to.
    Wait {
        /// The bound of the queue, if it has one.
        max_waiters: Option<u32>,
    },
    /// The call fails if it would have to wait.
    Try,
}

impl Word for Mode {
    fn write_to(&self, buffer: &mut Vec<u8>) {
        match self {
            Self::Wait { max_waiters: None } => "wait".write_to(buffer),
            Self::Wait { max_waiters: Some(most) } => most.write_to(buffer),
            Self::Try => "try".write_to(buffer),
        }
    }
}

/// How much of an object an acquisition takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Share {
    /// All of it: nobody else holds.
    Exclusive,
    /// All of a mutex, for up to 64 tasks in a row. The 63 fencing tokens below its own are reserved for them.
    Passing,
    /// Beside other readers.
    Read,
    /// A number of permits.
    Weight(u32),
}
