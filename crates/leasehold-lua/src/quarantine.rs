//! The marker of a quarantine: its key, script and reply.

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::keys::LAYOUT;
use crate::script::{Script, script};

static MARKER: Script = script!("quarantine/marker");

/// How long a marker outlasts its last use, so that a job that runs once a month finds it.
pub const LIFE_MS: u64 = 32 * 24 * 3_600_000;

pub(crate) fn scripts() -> [&'static Script; 1] {
    [&MARKER]
}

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
    /// How many replicas are connected.
    pub replicas: u64,
}

/// Why a server can have no marker for this caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unfit {
    /// `INFO` lacks this field.
    Hidden(String),
    /// It is a node of a cluster.
    Cluster,
    /// It has this many replicas, which is more than were declared.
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
