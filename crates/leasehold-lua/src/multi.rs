//! Several objects acquired at once, and one object at several servers.

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::keys::Keys;
use crate::mutex;
use crate::script::{Script, script};
use crate::terms::{Acquisition, Terms};
use crate::verbs::Verbs;

static ACQUIRE: Script = script!("multi/acquire");

/// All its scripts.
pub static SCRIPTS: &[&Script] = &[&ACQUIRE];

/// A quorum lock at one of its servers: the scripts of the mutex under keys of its own.
pub static QUORUM: Verbs = Verbs { kind: "quorum", trial: None, ..mutex::VERBS };

/// One of the objects to acquire.
#[derive(Debug, Clone, Copy)]
pub struct Element<'a> {
    /// The scripts of its kind.
    pub verbs: &'static Verbs,
    /// Its keys.
    pub keys: &'a Keys,
    /// The acquisition.
    pub acquisition: Acquisition<'a>,
    /// The limit of a semaphore.
    pub limit: Option<u32>,
}

impl Element<'_> {
    pub(crate) fn add_to(&self, keys: &mut Words, args: &mut Words) {
        keys.append(&(self.verbs.keys)(self.keys));
        args.push(self.verbs.kind);
        args.append(&self.acquisition.args());
        args.push(self.verbs.limit(self.limit.unwrap_or_default()));
    }
}

/// Acquires all of them or none, without waiting. All keys must share a slot.
pub fn acquire(elements: &[Element<'_>], terms: Terms) -> Call {
    let (mut all_keys, mut args) = (Words::new(), Words::new().with(terms));
    for element in elements {
        element.add_to(&mut all_keys, &mut args);
    }
    Call { script: &ACQUIRE, keys: all_keys, args }
}

/// The reply to an acquire of several objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MultiReply {
    /// All are held, now or since an earlier copy of this call.
    Taken {
        /// Server clock.
        now_us: u64,
        /// The holds, in the order of the call.
        holds: Vec<Taken>,
    },
    /// One of them is held or waited for. Nothing was acquired.
    Busy {
        /// Which, from 0.
        which: u64,
        /// How long the current hold lasts.
        left_ms: u64,
        /// Call again at once.
        again: bool,
    },
    /// An earlier copy of this call acquired all of them, but some have ended since.
    Torn {
        /// Which one has ended, from 0.
        which: u64,
    },
    /// One of them was cancelled before this call arrived.
    Cancelled {
        /// Which, from 0.
        which: u64,
    },
    /// One of them asks for more permits than the limit.
    NeverFits {
        /// Which, from 0.
        which: u64,
    },
    /// The owner of one of them has too many entries.
    TooManyEntries {
        /// Which, from 0.
        which: u64,
    },
}

/// One of the acquired holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Taken {
    /// Its fencing token.
    pub token: u64,
    /// How long it lasts.
    pub left_ms: u64,
    /// The server's limit; 0 if the kind has none.
    pub limit: u32,
}

impl MultiReply {
    /// Reads the reply of the script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "acquire of several")?;
        match fields.number()? {
            1 => {
                let now_us = fields.number()?;
                let mut holds = Vec::new();
                while !fields.is_empty() {
                    let (token, left_ms) = (fields.number()?, fields.number()?);
                    holds.push(Taken { token, left_ms, limit: fields.small()? });
                }
                Ok(Self::Taken { now_us, holds })
            }
            2 => Ok(Self::Busy {
                which: fields.number()?,
                left_ms: fields.number()?,
                again: fields.flag()?,
            }),
            3 => Ok(Self::Torn { which: fields.number()? }),
            4 => Ok(Self::Cancelled { which: fields.number()? }),
            5 => Ok(Self::NeverFits { which: fields.number()? }),
            6 => Ok(Self::TooManyEntries { which: fields.number()? }),
            _ => Err(fields.unknown_code()),
        }
    }
}
