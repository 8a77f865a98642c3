//! The calls and replies of a queue's repair. The headers of the scripts in `lua/repair` describe them.

use super::Calls;
use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::keys::Keys;
use crate::script::{Script, script};

static SCAN: Script = script!("repair/scan");
static DEAD_LETTERS: Script = script!("repair/dead_letters");
static TOTALS: Script = script!("repair/totals");
static RESTORE: Script = script!("repair/restore");
static UNLIST: Script = script!("repair/unlist");
static INDEX: Script = script!("repair/index");
static PRUNE: Script = script!("repair/prune");
static STORE: Script = script!("repair/store");
static STRAY: Script = script!("repair/stray");

pub(crate) static SCRIPTS: &[&Script] =
    &[&SCAN, &DEAD_LETTERS, &TOTALS, &RESTORE, &UNLIST, &INDEX, &PRUNE, &STORE, &STRAY];

const WHAT: &str = "reply of a repair";

/// The cursor with which a scan begins and ends.
pub const START: &str = "0";

/// The indexes for [`Steps::prune`]: the places of `:due`, `:oldest` and `:failed` among a queue's keys.
pub const INDEXES: [u32; 3] = [3, 4, 5];

/// The reply to a step of a queue that is not paused.
pub const NOT_PAUSED: Reply = Reply::Int(1);

/// The reply to a step if the repair's lock or an earlier step is lost.
pub const INTERRUPTED: Reply = Reply::Int(2);

/// The field of a job in `:jobs`.
pub fn field(key: &str, number: u64) -> String {
    format!("{number}|{key}")
}

/// Builds the calls of one repair. Each has to be answered before the next is sent.
#[derive(Debug)]
pub struct Steps {
    keys: Words,
    token: u64,
    step: u64,
}

impl Steps {
    /// The steps of the repair that holds this `lock` with this fencing `token`.
    pub fn new(queue: &Calls, lock: &Keys, token: u64) -> Self {
        Self { keys: queue.keys.clone().with(&*lock.holds), token, step: 0 }
    }

    /// Reads a [`JobPage`] with `all` jobs, or else with the stranded jobs and the dead letters.
    pub fn scan(&mut self, cursor: &str, all: bool) -> Call {
        self.next(&SCAN, &Words::from([cursor, if all { "all" } else { "unlisted" }]))
    }

    /// Lists dead letters as failed. The reply has one number.
    pub fn dead_letters(&mut self, fields: &[String]) -> Call {
        self.next(&DEAD_LETTERS, &words(fields))
    }

    /// Corrects the totals, perhaps with the five numbers of a count of the dead letters. The reply has two numbers.
    pub fn totals(&mut self, count: Option<[u64; 5]>) -> Call {
        self.next(&TOTALS, &Words::new().with_all(count.into_iter().flatten()))
    }

    /// Puts stranded jobs in front. [`Restored`] reads the reply.
    pub fn restore(&mut self, floor: u64, consent: Option<Obstacle>, fields: &[String]) -> Call {
        let mut args = Words::from([floor, consent.map_or(0, |it| it as u64)]);
        args.append(&words(fields));
        self.next(&RESTORE, &args)
    }

    /// Removes an outdated entry. The reply has one number.
    pub fn unlist(&mut self, floor: u64, key: &str) -> Call {
        self.next(&UNLIST, &Words::from([floor]).with(key))
    }

    /// Puts entries into the indexes. [`Indexed`] reads the reply.
    pub fn index(&mut self, cursor: &str) -> Call {
        self.next(&INDEX, &Words::from([cursor]))
    }

    /// Removes members from one of the [`INDEXES`]. [`Pruned`] reads the reply.
    pub fn prune(&mut self, index: u32, (score, member): &(u64, Vec<u8>)) -> Call {
        self.next(&PRUNE, &Words::from([index]).with(*score).with(&**member))
    }

    /// Stores the values that [`stray`] has read for the first of these fields.
    pub fn store(&mut self, fields: &[String], values: &[&[u8]]) -> Call {
        let pairs = fields.iter().zip(values).flat_map(|(field, value)| [field.as_bytes(), value]);
        self.next(&STORE, &Words::new().with_all(pairs))
    }

    fn next(&mut self, script: &'static Script, own: &Words) -> Call {
        self.step += 1;
        let mut args = Words::from([self.token, self.step]);
        args.append(own);
        Call { script, keys: self.keys.clone(), args }
    }
}

/// What a repair does to a key on a node that does not own its slot.
#[derive(Debug, Clone, Copy)]
pub enum Stray<'a> {
    /// Counts its jobs. The reply has one number.
    Count,
    /// Reads the [`JobPage`] after this cursor.
    Scan(&'a str),
    /// Reads the [`values`] of the first of these fields.
    Read(&'a [String]),
    /// Removes it.
    Unlink,
}

/// A call for a stray key.
pub fn stray(key: &[u8], action: Stray<'_>) -> Call {
    let args = match action {
        Stray::Count => Words::from(["count"]),
        Stray::Scan(cursor) => Words::from(["scan", cursor]),
        Stray::Read(fields) => Words::from(["read"]).with_all(fields.iter().map(String::as_str)),
        Stray::Unlink => Words::from(["unlink"]),
    };
    Call { script: &STRAY, keys: Words::from([key]), args }
}

fn words(fields: &[String]) -> Words {
    Words::new().with_all(fields.iter().map(String::as_str))
}

/// Reads a reply that consists of strings.
///
/// # Errors
/// [`DecodeError`] on anything else.
pub fn values(reply: &Reply) -> Result<Vec<&[u8]>, DecodeError> {
    let mut fields = Fields::of(reply, WHAT)?;
    (0..fields.rest().len()).map(|_| fields.bytes()).collect()
}

/// A part of `:jobs`, in no order. A job can be on several pages.
#[derive(Debug)]
pub struct JobPage {
    /// Where the scan goes on.
    pub cursor: String,
    /// How many jobs the script has read.
    pub read: u64,
    /// Those that the caller has asked for.
    pub jobs: Vec<ScannedJob>,
}

/// A job or a dead letter, without its payload.
#[derive(Debug)]
pub struct ScannedJob {
    /// Its job key.
    pub key: String,
    /// Identifies it within that key.
    pub number: u64,
    /// When it was pushed, in the server's microseconds.
    pub pushed_us: u64,
    /// The user's id, or else that of its push.
    pub id: String,
    /// It is a dead letter.
    pub is_dead: bool,
    /// The size of its id, error and payload.
    pub bytes: u64,
}

impl JobPage {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let job = |reply| {
            let mut fields = Fields::of(reply, WHAT)?;
            Ok(ScannedJob {
                key: fields.text()?,
                number: fields.number()?,
                pushed_us: fields.number()?,
                id: fields.text()?,
                is_dead: fields.flag()?,
                bytes: fields.number()?,
            })
        };
        let mut fields = Fields::of(reply, WHAT)?;
        Ok(Self {
            cursor: fields.text()?,
            read: fields.number()?,
            jobs: fields.rest().iter().map(job).collect::<Result<_, _>>()?,
        })
    }
}

/// Why a job was not put in front of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The key's first job is claimed.
    Running = 1,
    /// The key is blocked, and would no longer be.
    Unblocks = 2,
    /// The key's entry is outdated.
    Conflict = 3,
}

/// The reply to [`Steps::restore`].
#[derive(Debug)]
pub struct Restored {
    /// How many fields it has handled.
    pub done: u32,
    /// How many lost jobs it has skipped.
    pub lost: u64,
    /// What stops the next field.
    pub obstacle: Option<Obstacle>,
}

impl Restored {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, WHAT)?;
        let done = fields.small()?;
        let lost = fields.number()?;
        let obstacle = match fields.number()? {
            0 => None,
            1 => Some(Obstacle::Running),
            2 => Some(Obstacle::Unblocks),
            3 => Some(Obstacle::Conflict),
            _ => return Err(fields.unknown_code()),
        };
        Ok(Self { done, lost, obstacle })
    }
}

/// The reply to [`Steps::index`].
#[derive(Debug)]
pub struct Indexed {
    /// Where the scan goes on.
    pub cursor: String,
    /// How many entries the script has read.
    pub read: u64,
    /// The jobs of the keys that no worker would have picked.
    pub rescheduled: u64,
    /// The keys whose first jobs are lost.
    pub headless: Vec<String>,
}

impl Indexed {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, WHAT)?;
        Ok(Self {
            cursor: fields.text()?,
            read: fields.number()?,
            rescheduled: fields.number()?,
            headless: (0..fields.rest().len()).map(|_| fields.text()).collect::<Result<_, _>>()?,
        })
    }
}

/// The reply to [`Steps::prune`].
#[derive(Debug)]
pub struct Pruned {
    /// How many members the script has read.
    pub read: u64,
    /// The cursor of the next page, if there may be one.
    pub next: Option<(u64, Vec<u8>)>,
}

impl Pruned {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, WHAT)?;
        let read = fields.number()?;
        let cursor = (fields.number()?, fields.bytes()?.to_vec());
        Ok(Self { read, next: Some(cursor).filter(|(_, member)| !member.is_empty()) })
    }
}
