//! The format of ids, notes and messages.

use std::fmt;

use crate::call::Word;
use crate::fields::DecodeError;
use crate::terms::Share;

/// The id of an acquisition in Redis: `uuid|lease_ms|share|inbox`. It contains all that a grant needs, never changes,
/// and is never used again. The inbox comes last because a user's prefix may contain a `|`.
pub fn acquisition_id(uuid: &str, lease_ms: u64, share: Share, inbox: &[u8]) -> Vec<u8> {
    let mut id = Vec::with_capacity(uuid.len() + inbox.len() + 24);
    uuid.write_to(&mut id);
    id.push(b'|');
    lease_ms.write_to(&mut id);
    id.push(b'|');
    match share {
        Share::Exclusive => id.push(b'w'),
        Share::Passing => id.push(b'p'),
        Share::Read => id.push(b'r'),
        Share::Weight(weight) => weight.write_to(&mut id),
    }
    id.push(b'|');
    inbox.write_to(&mut id);
    id
}

/// Describes a holder or waiter to people. The scripts only copy it.
///
/// `trace` and `session` have nothing to do with the acquisition's id or the inbox (I19): they may be printed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Note {
    /// Names this acquisition.
    pub trace: u64,
    /// Names the session that made it.
    pub session: u64,
    /// Process id.
    pub pid: u32,
    /// Host name, without a `|`.
    pub host: String,
    /// The user's description.
    pub label: String,
}

impl Note {
    /// Reads what [`note`] wrote. A note of another version is an error, never a panic.
    ///
    /// # Errors
    /// [`DecodeError`] if it is not a note of this layout.
    pub fn decode(raw: &[u8]) -> Result<Self, DecodeError> {
        let text = std::str::from_utf8(raw).map_err(|_| DecodeError::new("note", "not text"))?;
        let mut parts = text.splitn(5, '|');
        let mut next = || parts.next().ok_or(DecodeError::new("note", "too few parts"));
        let hex = |part: &str| {
            u64::from_str_radix(part, 16).map_err(|_| DecodeError::new("note", "not hexadecimal"))
        };
        Ok(Self {
            trace: hex(next()?)?,
            session: hex(next()?)?,
            pid: next()?
                .parse()
                .map_err(|_| DecodeError::new("note", "process id is not a number"))?,
            host: next()?.to_owned(),
            label: next()?.to_owned(),
        })
    }
}

/// The text of a [`Note`]. `traces` are those of the acquisition and its session.
pub fn note(traces: [u64; 2], pid: u32, host: &str, label: &str) -> Vec<u8> {
    // `format!` would take a twentieth of all the time that a client needs for a free lock.
    let mut text = Vec::with_capacity(48 + host.len() + label.len());
    for number in traces {
        text.extend(
            (0..16).rev().map(|at| b"0123456789abcdef"[(number >> (4 * at) & 15) as usize]),
        );
        text.push(b'|');
    }
    pid.write_to(&mut text);
    for part in [host, label] {
        text.push(b'|');
        part.write_to(&mut text);
    }
    text
}

/// A message to a session.
#[derive(Clone, PartialEq, Eq)]
pub enum Push {
    /// The acquisition holds since `at_us` (server clock), for `lease_ms`.
    Granted {
        /// Which acquisition: the first part of its id.
        uuid: String,
        /// Its fencing token.
        token: u64,
        /// Length of the grant's lease.
        lease_ms: u64,
        /// When the server granted it.
        at_us: u64,
    },
    /// The acquisition's hold was ended by force.
    Forced {
        /// Which acquisition.
        uuid: String,
    },
    /// The acquisition's hold was adopted by another acquisition.
    Adopted {
        /// Which acquisition.
        uuid: String,
    },
    /// The waiter was removed: it asks for more permits than the new limit.
    Refused {
        /// Which acquisition.
        uuid: String,
    },
    /// The waiter was removed by an operator.
    Cancelled {
        /// Which acquisition.
        uuid: String,
    },
    /// A round of a topic has ended, such as the generation of a latch.
    ///
    /// With the state 0, this is a reminder for the first waiter for a lock: a hold ends in `round` milliseconds.
    Over {
        /// The session's registration: the first part of its entry.
        uuid: String,
        /// Which round.
        round: u64,
        /// How it ended.
        state: u64,
    },
    /// The session's own proof that its inbox delivers.
    Proof {
        /// The number that it sent.
        nonce: String,
    },
}

impl Push {
    /// Reads a message.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else: anybody may publish to a channel.
    pub fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        let text =
            std::str::from_utf8(payload).map_err(|_| DecodeError::new("push", "not text"))?;
        let parts: Vec<&str> = text.split(' ').collect();
        let number =
            |part: &str| part.parse().map_err(|_| DecodeError::new("push", "not a number"));
        match parts[..] {
            [uuid, "1", token, lease_ms, at_us] => Ok(Self::Granted {
                uuid: uuid.to_owned(),
                token: number(token)?,
                lease_ms: number(lease_ms)?,
                at_us: number(at_us)?,
            }),
            [uuid, "2"] => Ok(Self::Forced { uuid: uuid.to_owned() }),
            [uuid, "3"] => Ok(Self::Adopted { uuid: uuid.to_owned() }),
            [uuid, "5"] => Ok(Self::Refused { uuid: uuid.to_owned() }),
            [uuid, "6"] => Ok(Self::Cancelled { uuid: uuid.to_owned() }),
            [uuid, "4", round, state] => Ok(Self::Over {
                uuid: uuid.to_owned(),
                round: number(round)?,
                state: number(state)?,
            }),
            ["proof", nonce, ""] => Ok(Self::Proof { nonce: nonce.to_owned() }),
            _ => Err(DecodeError::new("push", "unknown form")),
        }
    }

    /// The message that proves an inbox.
    pub fn proof(nonce: &str) -> String {
        format!("proof {nonce} ")
    }
}

/// I19: the uuid of an acquisition never reaches a log.
impl fmt::Debug for Push {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted { token, lease_ms, .. } => f
                .debug_struct("Granted")
                .field("token", token)
                .field("lease_ms", lease_ms)
                .finish_non_exhaustive(),
            Self::Forced { .. } => f.write_str("Forced"),
            Self::Adopted { .. } => f.write_str("Adopted"),
            Self::Refused { .. } => f.write_str("Refused"),
            Self::Cancelled { .. } => f.write_str("Cancelled"),
            Self::Over { round, state, .. } => f
                .debug_struct("Over")
                .field("round", round)
                .field("state", state)
                .finish_non_exhaustive(),
            Self::Proof { .. } => f.write_str("Proof"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_survives_a_round_trip() {
        let expected = Note {
            trace: 7,
            session: u64::MAX,
            pid: 12,
            host: "db-1".into(),
            label: "a|b|c".into(),
        };
        assert_eq!(Note::decode(&note([7, u64::MAX], 12, "db-1", "a|b|c")).unwrap(), expected);
    }

    #[test]
    fn foreign_note_is_an_error() {
        for raw in [&b""[..], b"x", b"1|2|3", b"zz|0|1|h|l", b"\xff\xfe|0|1|h|l"] {
            assert!(Note::decode(raw).is_err(), "{raw:?}");
        }
    }

    #[test]
    fn messages_are_decoded_or_refused() {
        let granted = Push::Granted { uuid: "ab".into(), token: 5, lease_ms: 2000, at_us: 9 };
        assert_eq!(Push::decode(b"ab 1 5 2000 9").unwrap(), granted);
        assert_eq!(Push::decode(b"ab 2").unwrap(), Push::Forced { uuid: "ab".into() });
        let over = Push::Over { uuid: "ab".into(), round: 7, state: 1 };
        assert_eq!(Push::decode(b"ab 4 7 1").unwrap(), over);
        assert_eq!(Push::decode(b"ab 3").unwrap(), Push::Adopted { uuid: "ab".into() });
        assert_eq!(
            Push::decode(Push::proof("n").as_bytes()).unwrap(),
            Push::Proof { nonce: "n".into() }
        );
        for raw in [
            &b""[..],
            b"ab",
            b"ab 1 x 2000 9",
            b"ab 1 5 2000",
            b"ab 1 5 2000 99999999999999999999",
            b"\xff 2",
        ] {
            assert!(Push::decode(raw).is_err(), "{raw:?}");
        }
    }

    #[test]
    fn message_does_not_print_its_acquisition() {
        let push = Push::Granted { uuid: "secret".into(), token: 5, lease_ms: 2000, at_us: 9 };
        assert!(!format!("{push:?}").contains("secret"));
    }
}
