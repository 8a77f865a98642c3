//! The marker of a quarantine: its key, script and reply.

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::keys::LAYOUT;
use crate::script::{Script, script};

static MARKER: Script = script!("quarantine/marker");

/// How long a marker outlasts its last use, so that a job that runs once a month finds it.
pub const LIFE_MS: u64 = 32 * 24 * 3_600_000;

const CAUSES: [&str; 4] = ["restart", "promotion", "eviction", "replica"];

pub(crate) static SCRIPTS: &[&Script] = &[&MARKER];

/// There is one marker for each server and prefix.
pub fn key(prefix: &[u8]) -> Vec<u8> {
    [prefix, LAYOUT.as_bytes(), b":quarantine"].concat()
}

/// Reads the marker, and begins a new one if the server has another history now.
pub fn read(key: &[u8], servers: u32, lease_ms: u64) -> Call {
    let args = Words::from([servers.into(), lease_ms, LIFE_MS]);
    Call { script: &MARKER, keys: Words::from([key]), args }
}

/// What a master says about its history. Times are those of its clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// When the script ran.
    pub now_us: u64,
    /// Since then it has lost nothing, and gained no replica.
    pub since_us: u64,
    /// How many replicas are in service.
    pub replicas: u64,
}

/// Why a server can have no marker for this caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unfit {
    /// `INFO` lacks this field.
    Hidden(String),
    /// It is a node of a cluster.
    Cluster,
    /// It has this many replicas in service, which is more than were declared.
    Crowded(u64),
    /// Other processes have declared this many servers, and this lease in milliseconds.
    OtherNumbers(u64, u64),
}

impl Marker {
    /// Reads the reply to [`read`].
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Result<Self, Unfit>, DecodeError> {
        let mut fields = Fields::of(reply, "marker")?;
        let now_us = fields.number()?;
        Ok(match fields.number()? {
            0 => Ok(Self { now_us, since_us: fields.number()?, replicas: fields.number()? }),
            1 => Err(Unfit::Hidden(String::from_utf8_lossy(fields.bytes()?).into_owned())),
            2 => Err(Unfit::Cluster),
            3 => Err(Unfit::Crowded(fields.number()?)),
            4 => Err(Unfit::OtherNumbers(fields.number()?, fields.number()?)),
            _ => return Err(fields.unknown_code()),
        })
    }
}

/// The rest of a reply that contains a [`Marker`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Past {
    /// How often a replica has attached since the server started.
    pub attachments: u64,
    /// If markers have followed each other closely, when the first of them began. Otherwise, when this one did.
    pub first_us: u64,
    /// What began the marker, if that is known: `restart`, `promotion`, `eviction` or `replica`.
    pub cause: Option<&'static str>,
    since_us: u64,
    history: Vec<u8>,
}

impl Past {
    /// Reads the reply to [`read`].
    ///
    /// # Errors
    /// [`DecodeError`] on anything else, and if the server is [`Unfit`].
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "marker")?;
        let (_now_us, 0) = (fields.number()?, fields.number()?) else {
            return Err(fields.unknown_code());
        };
        let (since_us, _replicas) = (fields.number()?, fields.number()?);
        let (attachments, first_us, cause) = (fields.number()?, fields.number()?, fields.bytes()?);
        let cause = CAUSES.into_iter().find(|known| known.as_bytes() == cause);
        Ok(Self { attachments, first_us, cause, since_us, history: fields.bytes()?.to_vec() })
    }

    /// Adds this to a call of [`read`], which can then name the cause even if the server has lost its marker.
    pub fn add_to(&self, read: &mut Call) {
        read.args.push(&*self.history);
        read.args.push(self.since_us);
        read.args.push(self.first_us);
    }
}
