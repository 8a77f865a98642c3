//! The record of a periodic job: its scripts, calls and reply.

use std::fmt;

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::keys::{Keys, ObjectName};
use crate::script::{Script, script};

static LOOK: Script = script!("job/look");
static WRITE: Script = script!("job/write");

/// The kind in the key of a record.
pub const KIND: &str = "job";

/// The time of a tick that never comes. Lua counts exactly up to here.
pub const NEVER: u64 = 1 << 53;

pub(crate) static SCRIPTS: &[&Script] = &[&LOOK, &WRITE];

/// Asks for the clock and the record, and changes nothing.
pub fn read(job: ObjectName<'_>) -> Call {
    look(job, 0, 0)
}

/// A *look*: the same for a process that waits for the tick `awaited_ms`. If that has come, it is recorded as due.
pub fn look(job: ObjectName<'_>, awaited_ms: u64, following_ms: u64) -> Call {
    Call { script: &LOOK, keys: key(job), args: Words::from([awaited_ms, following_ms]) }
}

/// Replaces the run, if the record still has the version `expected`. With `ends`, the server notes its time as the end.
pub fn write(job: ObjectName<'_>, expected: &[u8], version: &str, run: Run, ends: bool) -> Call {
    let Run { tick_ms, attempts, outcome, began_ms, .. } = run;
    let numbers = [tick_ms, attempts.into(), outcome as u64, began_ms, ends.into()];
    let args = Words::new().with(expected).with(version).with_all(numbers);
    Call { script: &WRITE, keys: key(job), args }
}

fn key(job: ObjectName<'_>) -> Words {
    Words::from([&*Keys::new(job).holds])
}

/// The reply to each of these calls. Times are milliseconds since 1970 by the server's clock, or 0 if there is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// Server clock.
    pub now_ms: u64,
    /// Names the last change of `last`.
    pub version: Vec<u8>,
    /// The latest tick that a process has seen come.
    pub due_ms: u64,
    /// The tick that the processes wait for, or [`NEVER`].
    pub next_ms: u64,
    /// The latest tick that was begun.
    pub last: Option<Run>,
}

/// What has become of a tick.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Run {
    /// When it was due.
    pub tick_ms: u64,
    /// How often it was begun.
    pub attempts: u32,
    /// How it has ended.
    pub outcome: Outcome,
    /// When its last attempt began.
    pub began_ms: u64,
    /// When that ended, if it is known.
    pub ended_ms: u64,
}

/// How a tick has ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// It is running, or was interrupted and will be repeated.
    #[default]
    Unfinished = 0,
    /// The work has returned.
    Completed = 1,
    /// The work has panicked.
    Panicked = 2,
    /// The work was dropped at its time limit.
    TimedOut = 3,
    /// It was interrupted or never begun, and is given up.
    Abandoned = 4,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unfinished => "unfinished",
            Self::Completed => "completed",
            Self::Panicked => "panicked",
            Self::TimedOut => "timed out",
            Self::Abandoned => "abandoned",
        })
    }
}

impl Record {
    /// Reads the reply of a job's script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "job")?;
        let (now_ms, version) = (fields.number()?, fields.bytes()?.to_vec());
        let (due_ms, next_ms, tick_ms) = (fields.number()?, fields.number()?, fields.number()?);
        let attempts = u32::try_from(fields.number()?).unwrap_or(u32::MAX);
        let outcome = match fields.number()? {
            0 => Outcome::Unfinished,
            1 => Outcome::Completed,
            2 => Outcome::Panicked,
            3 => Outcome::TimedOut,
            // A later release may know more ways to end a tick.
            _ => Outcome::Abandoned,
        };
        let (began_ms, ended_ms) = (fields.number()?, fields.number()?);
        let last = (tick_ms > 0).then_some(Run { tick_ms, attempts, outcome, began_ms, ended_ms });
        Ok(Self { now_ms, version, due_ms, next_ms, last })
    }
}
