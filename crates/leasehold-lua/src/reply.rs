//! Decodes the replies of the scripts. All kinds use the same codes.

use crate::call::Reply;
use crate::fields::Fields;
use crate::inspect::Listed;

pub use crate::fields::DecodeError;

/// The reply to an acquire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcquireReply {
    /// Acquired, now or by an earlier copy of this call.
    Taken {
        /// Its fencing token.
        token: u64,
        /// How long the hold lasts.
        left_ms: u64,
        /// Server clock.
        now_us: u64,
    },
    /// In the queue.
    Queued {
        /// How many wait before it.
        position: u64,
        /// When to ask again.
        check_ms: u64,
        /// Its ticket, which keeps its place.
        ticket: u64,
        /// The script reached its bound: call again at once.
        again: bool,
        /// Server clock.
        now_us: u64,
    },
    /// A try failed: somebody holds or waits.
    Busy {
        /// How long the current hold lasts.
        left_ms: u64,
        /// Call again at once.
        again: bool,
        /// Server clock.
        now_us: u64,
    },
    /// The queue is full.
    Saturated {
        /// How long the current hold lasts.
        retry_ms: u64,
        /// Call again at once.
        again: bool,
        /// Server clock.
        now_us: u64,
    },
    /// Cancelled before this call arrived.
    Cancelled,
    /// The call asks for more permits than the limit.
    NeverFits,
    /// Its owner has too many entries.
    TooManyEntries,
}

impl AcquireReply {
    /// Reads the reply of an acquire script, and the server's limit if that differs from the one in the call.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<(Self, Option<u32>), DecodeError> {
        let mut fields = Fields::of(reply, "acquire")?;
        let outcome = Self::read(&mut fields)?;
        let limit = fields.last_text().and_then(|text| text.strip_prefix(b"limit|"));
        Ok((outcome, limit.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok())))
    }

    fn read(fields: &mut Fields<'_>) -> Result<Self, DecodeError> {
        match fields.number()? {
            1 => Ok(Self::Taken {
                token: fields.number()?,
                left_ms: fields.number()?,
                now_us: fields.number()?,
            }),
            0 => Ok(Self::Queued {
                position: fields.number()?,
                check_ms: fields.number()?,
                ticket: fields.number()?,
                again: fields.flag()?,
                now_us: fields.number()?,
            }),
            2 => Ok(Self::Busy {
                left_ms: fields.number()?,
                again: fields.flag()?,
                now_us: fields.number()?,
            }),
            3 => Ok(Self::Saturated {
                retry_ms: fields.number()?,
                again: fields.flag()?,
                now_us: fields.number()?,
            }),
            4 => Ok(Self::Cancelled),
            5 => Ok(Self::NeverFits),
            6 => Ok(Self::TooManyEntries),
            _ => Err(fields.unknown_code()),
        }
    }
}

/// The reason why an acquisition is not held, as the script knows it (I7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Why {
    /// There is no hold.
    Absent,
    /// Somebody else holds, or it was adopted.
    OtherHolder,
    /// The hold was ended by force.
    Forced,
}

/// The reply to a release or cancel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReleaseReply {
    /// The lock was held until now.
    Released {
        /// Call again at once.
        again: bool,
    },
    /// The acquisition waited, and has left the queue.
    Left {
        /// Call again at once.
        again: bool,
        /// How many waited before it.
        position: u64,
        /// How long the current hold lasts.
        left_ms: u64,
        /// Server clock.
        now_us: u64,
        /// One of the current holds.
        holder: Option<Listed>,
        /// Only for a semaphore that has a holder and no pause.
        occupancy: Option<Occupancy>,
    },
    /// The acquisition neither held nor waited.
    NotHeld {
        /// Call again at once.
        again: bool,
        /// Why.
        why: Why,
    },
}

/// How full a semaphore is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Occupancy {
    /// The limit in force.
    pub limit: u32,
    /// The permits in use.
    pub used: u32,
}

impl ReleaseReply {
    /// Reads the reply of a release script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "release")?;
        match fields.number()? {
            1 => Ok(Self::Released { again: fields.flag()? }),
            4 => Ok(Self::Left {
                again: fields.flag()?,
                position: fields.number()?,
                left_ms: fields.number()?,
                now_us: fields.number()?,
                holder: fields.lists().next().map(Listed::decode).transpose()?,
                occupancy: match fields.is_empty() {
                    true => None,
                    false => Some(Occupancy { limit: fields.small()?, used: fields.small()? }),
                },
            }),
            0 => Ok(Self::NotHeld { again: fields.flag()?, why: fields.why()? }),
            _ => Err(fields.unknown_code()),
        }
    }

    /// The script reached its bound: call again at once.
    pub fn again(&self) -> bool {
        match self {
            Self::Released { again } | Self::Left { again, .. } | Self::NotHeld { again, .. } => {
                *again
            }
        }
    }
}

/// The reply to an adoption, for every kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdoptReply {
    /// Adopted, now or by an earlier copy of this call.
    Adopted {
        /// The token of the hold, unchanged.
        token: u64,
        /// How long it still lasts.
        left_ms: u64,
        /// Server clock.
        now_us: u64,
        /// How many permits a semaphore's hold has now.
        permits: Option<u32>,
    },
    /// The owner does not hold.
    NotHeld {
        /// Why.
        why: Why,
    },
    /// Cancelled before this call arrived, or its id is in the queue.
    Cancelled,
}

impl AdoptReply {
    /// Reads the reply of the adopt script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "adopt")?;
        match fields.number()? {
            1 => Ok(Self::Adopted {
                token: fields.number()?,
                left_ms: fields.number()?,
                now_us: fields.number()?,
                permits: match fields.rest() {
                    [Reply::Int(permits), ..] => u32::try_from(*permits).ok(),
                    _ => None,
                },
            }),
            0 => Ok(Self::NotHeld {
                why: if fields.flag()? { Why::OtherHolder } else { Why::Absent },
            }),
            4 => Ok(Self::Cancelled),
            _ => Err(fields.unknown_code()),
        }
    }
}

/// The reply to an exchange of one hold for another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExchangeReply {
    /// The new hold exists, now or since an earlier copy of this call.
    Done {
        /// Call again at once: there is more to grant.
        again: bool,
        /// Its fencing token, or the last writer's for a reader.
        token: u64,
        /// How long the hold lasts.
        left_ms: u64,
        /// Server clock.
        now_us: u64,
    },
    /// The old hold had ended.
    NotHeld {
        /// Why.
        why: Why,
    },
    /// Somebody else holds. Nothing was changed.
    Refused {
        /// Call again at once: that hold may have expired.
        again: bool,
    },
    /// The new hold was cancelled before this call arrived, or its id is in the queue. Nothing was changed.
    Cancelled,
}

impl ExchangeReply {
    /// Reads the reply of an exchange script: `{1, again, token, left_ms, now_us}`, `{0, again, why}`, `{2, again}`
    /// or `{4}`.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "exchange")?;
        match fields.number()? {
            1 => Ok(Self::Done {
                again: fields.flag()?,
                token: fields.number()?,
                left_ms: fields.number()?,
                now_us: fields.number()?,
            }),
            0 => {
                fields.flag()?;
                Ok(Self::NotHeld { why: fields.why()? })
            }
            2 => Ok(Self::Refused { again: fields.flag()? }),
            4 => Ok(Self::Cancelled),
            _ => Err(fields.unknown_code()),
        }
    }
}

/// The reply to the renewal of one hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RenewReply {
    /// The lock is held.
    Renewed {
        /// How long it lasts.
        left_ms: u64,
        /// The fencing token of the hold that was renewed; 0 if it has none.
        token: u64,
    },
    /// The lock is not held.
    NotHeld {
        /// Why.
        why: Why,
    },
    /// The server refused this element.
    Refused {
        /// The server's message.
        error: String,
    },
}

impl RenewReply {
    /// Reads the reply of a renew script: the server clock in microseconds, and a reply for each hold.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<(u64, Vec<Self>), DecodeError> {
        let mut fields = Fields::of(reply, "renew")?;
        let now_us = fields.number()?;
        let mut answers = Vec::new();
        while !fields.is_empty() {
            answers.push(match fields.number()? {
                1 => Self::Renewed { left_ms: fields.number()?, token: fields.number()? },
                0 => Self::NotHeld { why: fields.why()? },
                3 => Self::Refused { error: String::from_utf8_lossy(fields.bytes()?).into_owned() },
                _ => return Err(fields.unknown_code()),
            });
        }
        Ok((now_us, answers))
    }
}

/// The state of one waiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckAnswer {
    /// The lock is held.
    Taken {
        /// Its fencing token.
        token: u64,
        /// How long the hold lasts.
        left_ms: u64,
    },
    /// In the queue.
    Queued {
        /// How many wait before it.
        position: u64,
        /// Its ticket.
        ticket: u64,
    },
    /// Cancelled.
    Cancelled,
    /// The call asks for more permits than the limit.
    NeverFits,
    /// Its owner has too many entries.
    TooManyEntries,
}

/// The reply to a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckReply {
    /// The script reached its bound: call again at once.
    pub again: bool,
    /// When to check again.
    pub check_ms: u64,
    /// Server clock.
    pub now_us: u64,
    /// The inbox of this session has a subscriber.
    pub heard: bool,
    /// The state of each waiter, in the order of the call.
    pub answers: Vec<CheckAnswer>,
}

impl CheckReply {
    /// Reads the reply of a check script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "check")?;
        let (again, check_ms, now_us) = (fields.flag()?, fields.number()?, fields.number()?);
        let heard = fields.flag()?;
        let answers = fields.rest().iter().map(Self::answer).collect::<Result<_, _>>()?;
        Ok(Self { again, check_ms, now_us, heard, answers })
    }

    fn answer(reply: &Reply) -> Result<CheckAnswer, DecodeError> {
        let mut fields = Fields::of(reply, "check")?;
        match fields.number()? {
            1 => Ok(CheckAnswer::Taken { token: fields.number()?, left_ms: fields.number()? }),
            0 => Ok(CheckAnswer::Queued { position: fields.number()?, ticket: fields.number()? }),
            4 => Ok(CheckAnswer::Cancelled),
            5 => Ok(CheckAnswer::NeverFits),
            6 => Ok(CheckAnswer::TooManyEntries),
            _ => Err(fields.unknown_code()),
        }
    }
}

impl Fields<'_> {
    fn why(&mut self) -> Result<Why, DecodeError> {
        match self.number()? {
            0 => Ok(Why::Absent),
            1 => Ok(Why::OtherHolder),
            2 => Ok(Why::Forced),
            _ => Err(self.unknown_code()),
        }
    }
}
