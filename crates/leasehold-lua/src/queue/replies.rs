//! The replies of a job queue's scripts.

use crate::call::Reply;
use crate::fields::{DecodeError, Fields};

const WHAT: &str = "reply of a job queue";

/// Reads a reply that begins with `N` numbers.
///
/// # Errors
/// [`DecodeError`] on anything else.
pub fn numbers<const N: usize>(reply: &Reply) -> Result<[u64; N], DecodeError> {
    let mut fields = Fields::of(reply, WHAT)?;
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = fields.number()?;
    }
    Ok(numbers)
}

/// The reply to a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushReply {
    /// The job's id is known, so it was skipped.
    Known,
    /// The job is in the queue.
    Added,
    /// Its key has no room for it.
    KeyFull,
    /// The queue has no room for it.
    BacklogFull,
    /// The queue cannot remember another id.
    TooManyIds,
    /// Its key keeps failing, and only the reserve for other keys has room.
    KeyFailing,
    /// Redis has not accepted the push that has to come first.
    TooEarly,
}

impl PushReply {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, WHAT)?;
        Ok(match fields.number()? {
            0 => Self::Known,
            1 => Self::Added,
            2 => Self::KeyFull,
            3 => Self::BacklogFull,
            4 => Self::TooManyIds,
            5 => Self::KeyFailing,
            6 => Self::TooEarly,
            _ => return Err(fields.unknown_code()),
        })
    }
}

/// The reply to a pick.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PickReply {
    /// The server's time, in microseconds.
    pub now_us: u64,
    /// How many due keys had no entry.
    pub lost: u64,
    /// The others, beginning with the one that has been due the longest.
    pub keys: Vec<Due>,
}

/// A key that is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Due {
    /// The job key.
    pub key: String,
    /// The number of its first job.
    pub number: u64,
    /// That job is running, unless its worker has crashed.
    pub is_claimed: bool,
}

impl PickReply {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, WHAT)?;
        let lost = fields.number()?;
        let now_us = fields.number()?;
        let mut keys = Vec::new();
        while !fields.is_empty() {
            keys.push(Due {
                key: fields.text()?,
                number: fields.number()?,
                is_claimed: fields.flag()?,
            });
        }
        Ok(Self { now_us, lost, keys })
    }
}

/// The reply to a claim or a finish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TurnReply {
    /// The caller has no job to run.
    NoJob,
    /// The caller has to run this job.
    Claimed(Claimed),
    /// The caller needs its session's permit for suspects.
    Suspect {
        /// The job's id, if this claim has made it a suspect.
        new_id: Option<String>,
    },
    /// The job has failed permanently.
    Fatal {
        /// It is a dead letter. Otherwise it blocks its key.
        is_dead: bool,
        /// Its id; empty after a finish, whose caller knows it.
        id: String,
    },
    /// The first jobs were skipped. This many of them were lost, and the others cleared.
    Skipped(u64),
}

/// A job that the caller has claimed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimed {
    /// Identifies it within its key.
    pub number: u64,
    /// How many attempts it has used.
    pub attempts: u32,
    /// When it was pushed, in the server's microseconds.
    pub pushed_us: u64,
    /// The user's id, or else that of its push.
    pub id: String,
    /// The user's bytes.
    pub payload: Vec<u8>,
}

impl TurnReply {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, WHAT)?;
        Ok(match fields.number()? {
            0 => Self::NoJob,
            1 => Self::Claimed(Claimed {
                number: fields.number()?,
                attempts: fields.small()?,
                pushed_us: fields.number()?,
                id: fields.text()?,
                payload: fields.bytes()?.to_vec(),
            }),
            2 => Self::Suspect { new_id: Some(fields.text()?).filter(|id| !id.is_empty()) },
            code @ (3 | 4) => {
                Self::Fatal { is_dead: code == 4, id: fields.text().unwrap_or_default() }
            }
            5 => Self::Skipped(fields.number()?),
            _ => return Err(fields.unknown_code()),
        })
    }
}

/// A page of jobs. Times are the server's, in microseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListReply {
    /// When the page was read.
    pub now_us: u64,
    /// The cursor of the next page, if there may be one.
    pub next: Option<(u64, String)>,
    /// The jobs.
    pub jobs: Vec<Listed>,
}

/// A job or a dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listed {
    /// The time by which its list is sorted.
    pub listed_us: u64,
    /// Its job key.
    pub key: String,
    /// Identifies it within that key.
    pub number: u64,
    /// How many jobs that key has, without dead letters.
    pub key_jobs: u64,
    /// The state of its entry if it is a first job, and otherwise `waiting` or `dead`.
    pub state: String,
    /// How many attempts it has used.
    pub attempts: u32,
    /// How often its worker has crashed.
    pub crashes: u32,
    /// Empty unless it has failed.
    pub error: String,
    /// The end of its backoff.
    pub retry_us: u64,
    /// When it was pushed.
    pub pushed_us: u64,
    /// The user's id, or else that of its push.
    pub id: String,
    /// The user's bytes.
    pub payload: Vec<u8>,
}

impl ListReply {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, WHAT)?;
        let now_us = fields.number()?;
        let next =
            Some((fields.number()?, fields.text()?)).filter(|(_, member)| !member.is_empty());
        let jobs = fields.rest().iter().map(Listed::decode).collect::<Result<_, _>>()?;
        Ok(Self { now_us, next, jobs })
    }
}

impl Listed {
    fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, WHAT)?;
        Ok(Self {
            listed_us: fields.number()?,
            key: fields.text()?,
            number: fields.number()?,
            key_jobs: fields.number()?,
            state: fields.text()?,
            attempts: fields.small()?,
            crashes: fields.small()?,
            error: fields.text()?,
            retry_us: fields.number()?,
            pushed_us: fields.number()?,
            id: fields.text()?,
            payload: fields.bytes()?.to_vec(),
        })
    }
}
