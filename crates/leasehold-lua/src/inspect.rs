//! Replies to operators: holds, waiters, and which of them a call has ended.

use std::fmt;

use crate::call::Reply;
use crate::fields::{DecodeError, Fields};

/// The holds of an object, and how full it is. A lock counts as one permit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    /// The script reached its bound: call again at once.
    pub again: bool,
    /// Server clock.
    pub now_us: u64,
    /// How many permits are taken.
    pub used: u32,
    /// How many there are; 0 if the server knows no limit.
    pub limit: u32,
    /// How many wait.
    pub waiters: u64,
    /// When the last hold ends, server clock; 0 if nobody holds.
    pub ends_ms: u64,
    /// The holds, those that end first.
    pub holds: Vec<Listed>,
    /// How many other holds there are. A mutex has at most 64, and doesn't count them.
    pub unlisted: u64,
    /// How much longer a semaphore is paused, or 0.
    pub pause_ms: u64,
}

impl Inspection {
    /// Reads the reply of an inspect script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "inspect")?;
        let (again, now_us) = (fields.flag()?, fields.number()?);
        let (used, limit) = (fields.small()?, fields.small()?);
        let (waiters, ends_ms) = (fields.number()?, fields.number()?);
        let holds: Vec<_> = fields.lists().map(Listed::decode).collect::<Result<_, _>>()?;
        let unlisted = fields.number_or_zero()?.saturating_sub(holds.len() as u64);
        let pause_ms = fields.number_or_zero()?;
        Ok(Self { again, now_us, used, limit, waiters, ends_ms, holds, unlisted, pause_ms })
    }
}

/// One hold.
#[derive(Clone, PartialEq, Eq)]
pub struct Listed {
    /// The acquisition: for the call that ends it, never for people (I19).
    pub id: Vec<u8>,
    /// The hold was released earlier than `hold_at_least` allows, and takes room until its end.
    pub cooling: bool,
    /// How many permits it takes; 1 for a lock.
    pub permits: u32,
    /// When it ends, server clock.
    pub deadline_ms: u64,
    /// When it was granted, server clock; 0 if its note was lost.
    pub since_ms: u64,
    /// Its holder's note; empty if it was lost.
    pub note: Vec<u8>,
}

impl Listed {
    pub(crate) fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "hold")?;
        Ok(Self {
            id: fields.bytes()?.to_vec(),
            cooling: fields.flag()?,
            permits: fields.small()?,
            deadline_ms: fields.number()?,
            since_ms: fields.number()?,
            note: fields.bytes()?.to_vec(),
        })
    }

    /// Whether it stands for the pause of a semaphore. Only a waiter that leaves is shown such a hold.
    pub fn is_pause(&self) -> bool {
        self.id.starts_with(b"pause|")
    }

    /// Whether it excludes all others.
    pub fn is_exclusive(&self) -> bool {
        is_exclusive(&self.id)
    }
}

/// I19: the id reaches no log.
impl fmt::Debug for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listed").field("permits", &self.permits).finish_non_exhaustive()
    }
}

/// The first waiters of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueReply {
    /// Server clock.
    pub now_us: u64,
    /// How many wait in all.
    pub length: u64,
    /// The first of them.
    pub waiting: Vec<Waiting>,
}

impl QueueReply {
    /// Reads the reply of the queue script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "queue")?;
        Ok(Self {
            now_us: fields.number()?,
            length: fields.number()?,
            waiting: fields.rest().iter().map(Waiting::decode).collect::<Result<_, _>>()?,
        })
    }
}

/// One waiter.
#[derive(Clone, PartialEq, Eq)]
pub struct Waiting {
    /// The acquisition: for the call that cancels it, never for people (I19).
    pub id: Vec<u8>,
    /// Its place; also the microsecond of its arrival, or a little later.
    pub ticket: u64,
    /// Until when it counts as alive, server clock.
    pub deadline_ms: u64,
    /// Its note.
    pub note: Vec<u8>,
}

impl Waiting {
    /// Whether it wants to exclude all others.
    pub fn is_exclusive(&self) -> bool {
        is_exclusive(&self.id)
    }

    /// How many permits it wants; 1 for a lock.
    pub fn permits(&self) -> u32 {
        str::from_utf8(share_of(&self.id)).ok().and_then(|share| share.parse().ok()).unwrap_or(1)
    }

    fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "waiter")?;
        Ok(Self {
            id: fields.bytes()?.to_vec(),
            ticket: fields.number()?,
            deadline_ms: fields.number()?,
            note: fields.bytes()?.to_vec(),
        })
    }
}

/// I19: the id reaches no log.
impl fmt::Debug for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Waiting").field("ticket", &self.ticket).finish_non_exhaustive()
    }
}

/// Which holds or waiters an operator's call has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndedReply {
    /// The script reached its bound: call again at once.
    pub again: bool,
    /// For each id, in the order of the call: this call ended it, or an earlier copy of it did.
    pub ended: Vec<bool>,
}

impl EndedReply {
    /// Reads the reply of a force_release or cancel script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "force_release")?;
        let again = fields.flag()?;
        let mut ended = Vec::new();
        while !fields.is_empty() {
            ended.push(fields.flag()?);
        }
        Ok(Self { again, ended })
    }
}

fn share_of(id: &[u8]) -> &[u8] {
    id.split(|&byte| byte == b'|').nth(2).unwrap_or_default()
}

fn is_exclusive(id: &[u8]) -> bool {
    matches!(share_of(id), b"w" | b"p")
}
