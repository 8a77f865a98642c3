//! The countdown latch: its scripts, calls and replies.
//!
//! A latch's hash lists how its last 32 generations (uses) have ended, so a waiter that has missed the end of its generation still
//! learns whether it opened. The list can have gaps. A generation that is missing from it is reported as forgotten.
//!
//! An *arrival* is a count whose caller wants to know whether it has opened the latch. If it has, the id of its call goes into
//! that list. So a duplicate of the call gets the same answer, but a second run of the same work, which is another call, does not.

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::keys::LatchKeys;
use crate::script::{Script, script};

static ARM: Script = script!("latch/arm");
static COUNT_DOWN: Script = script!("latch/count_down");
static LOOK: Script = script!("latch/look");
static WAIT: Script = script!("latch/wait");
pub(crate) static LEAVE: Script = script!("latch/leave");
static RESET: Script = script!("latch/reset");

/// All scripts of the latch.
pub static SCRIPTS: &[&Script] = &[&ARM, &COUNT_DOWN, &LOOK, &WAIT, &LEAVE, &RESET];

/// The largest count. Redis frees the ids of a generation, which are one key, in a single step: with this many that
/// takes tens of milliseconds (I18).
pub const LARGEST_COUNT: u32 = 100_000;

/// The longest id that a user may give a count, in bytes.
pub const LONGEST_ID: usize = 128;

/// The id that counts down. Ids of calls, ids of users and ids of arming calls never collide.
#[derive(Debug, Clone, Copy)]
pub enum Counter<'a> {
    /// A single call, by a uuid of its own.
    Call(&'a str),
    /// An id that the user chose.
    Named(&'a [u8]),
}

impl Counter<'_> {
    fn id(self) -> Vec<u8> {
        match self {
            Self::Call(uuid) => [b"u", uuid.as_bytes()].concat(),
            Self::Named(id) => [b"n", id].concat(),
        }
    }
}

/// Arms the latch with this count, unless it is armed. All copies of the call have the same id `call`.
pub fn arm(keys: &LatchKeys, call: &str, count: u32, expires_ms: u64) -> Call {
    let args = Words::new().with(&*format!("a{call}")).with(count).with(expires_ms);
    Call { script: &ARM, keys: keys.state(), args }
}

/// Counts down once in this generation.
pub fn count_down(keys: &LatchKeys, generation: u64, counter: Counter<'_>) -> Call {
    arrive(keys, generation, counter, "")
}

/// Counts down once in this generation, and asks for the [outcomes](Outcome). If this count opens the latch,
/// the uuid `call` becomes its [opener](Outcome::opener).
pub fn arrive(keys: &LatchKeys, generation: u64, counter: Counter<'_>, call: &str) -> Call {
    let args = Words::new().with(generation).with(&*counter.id()).with(call);
    Call { script: &COUNT_DOWN, keys: keys.all(), args }
}

/// A *look*: asks for the state, and changes nothing.
pub fn look(keys: &LatchKeys) -> Call {
    Call { script: &LOOK, keys: keys.state(), args: Words::new().with("0") }
}

/// Restarts the expiry of an armed or open latch.
pub fn keep_alive(keys: &LatchKeys) -> Call {
    Call { script: &LOOK, keys: keys.state(), args: Words::new().with("1") }
}

/// The entry of a session that is notified: `uuid|inbox`. The inbox comes last because a user's prefix may contain a
/// `|`.
fn listener(uuid: &str, inbox: &[u8]) -> Vec<u8> {
    [uuid.as_bytes(), b"|", inbox].concat()
}

/// Asks for the state, and registers for a message while the latch is armed. A repeat is a sign of life.
///
/// The reply repeats `check_ms`, or has the time until the latch expires if that is shorter.
pub fn wait(keys: &LatchKeys, uuid: &str, inbox: &[u8], wait_ms: u64, check_ms: u64) -> Call {
    let args = Words::new().with(&*listener(uuid, inbox)).with(wait_ms).with(check_ms);
    Call { script: &WAIT, keys: keys.all(), args }
}

/// Cancels the registration.
pub fn leave(keys: &LatchKeys, uuid: &str, inbox: &[u8]) -> Call {
    Call {
        script: &LEAVE,
        keys: Words::from([&*keys.waiters]),
        args: Words::from([&*listener(uuid, inbox)]),
    }
}

/// Ends this generation.
pub fn reset(keys: &LatchKeys, generation: u64) -> Call {
    Call { script: &RESET, keys: keys.all(), args: Words::from([generation]) }
}

/// The state of a latch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// Armed, and not all counts are in.
    Waits,
    /// All counts are in.
    Open,
    /// Reset, and not armed again.
    Reset,
    /// Never armed, or expired.
    NotArmed,
}

impl State {
    /// The code in replies and messages.
    pub const fn code(self) -> u64 {
        match self {
            Self::Waits => 0,
            Self::Open => 1,
            Self::Reset => 2,
            Self::NotArmed => 3,
        }
    }

    /// Reads the [`code`](Self::code).
    pub const fn of(code: u64) -> Option<Self> {
        match code {
            0 => Some(Self::Waits),
            1 => Some(Self::Open),
            2 => Some(Self::Reset),
            3 => Some(Self::NotArmed),
            _ => None,
        }
    }
}

/// The reply to an arm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArmReply {
    /// Whether this call armed it. Otherwise it was armed before.
    pub armed: bool,
    /// The armed generation.
    pub generation: u64,
    /// How many counts open that generation.
    pub count: u64,
}

impl ArmReply {
    /// Reads the reply of the arm script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "arm")?;
        Ok(Self { armed: fields.flag()?, generation: fields.number()?, count: fields.number()? })
    }
}

/// The reply to a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CountReply {
    /// Counted, now or by an earlier copy of this call.
    Counted {
        /// How many counts were missing after this one.
        left: u64,
        /// Call again at once: there are more sessions to notify.
        again: bool,
    },
    /// Not counted: another generation is armed.
    Other {
        /// The armed generation.
        generation: u64,
    },
    /// Not counted: the latch was reset.
    Reset,
    /// Not counted: the latch is not armed.
    NotArmed,
}

impl CountReply {
    /// Reads the reply of the count_down script. Only that to [`arrive`] has outcomes.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<(Self, Vec<Outcome>), DecodeError> {
        let mut fields = Fields::of(reply, "count_down")?;
        let counted = match fields.number()? {
            1 => Self::Counted { left: fields.number()?, again: fields.flag()? },
            0 => Self::Other { generation: fields.number()? },
            2 => fields.number().map(|_generation| Self::Reset)?,
            3 => Self::NotArmed,
            _ => return Err(fields.unknown_code()),
        };
        Ok((counted, outcomes(&mut fields)?))
    }
}

/// The reply to a [`look`] or a [`keep_alive`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookReply {
    /// The state.
    pub state: State,
    /// The generation in that state; 0 if none is known.
    pub generation: u64,
    /// How many counts are missing.
    pub left: u64,
    /// How long it lasts after a count or a [`keep_alive`]; 0 if it is neither armed nor open.
    pub lasts_ms: u64,
    /// How recent generations have ended.
    pub outcomes: Vec<Outcome>,
}

impl LookReply {
    /// Reads the reply of the look script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "look")?;
        let state = State::of(fields.number()?).ok_or(fields.unknown_code())?;
        Ok(Self {
            state,
            generation: fields.number()?,
            left: fields.number()?,
            lasts_ms: fields.number()?,
            outcomes: outcomes(&mut fields)?,
        })
    }
}

/// How a generation has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The generation.
    pub generation: u64,
    /// [`Open`](State::Open), even if it was reset afterwards, or [`Reset`](State::Reset) if it never opened.
    pub state: State,
    /// The call that opened it, if that was an [`arrive`].
    pub opener: Option<String>,
}

/// Reads the outcomes at the end of a reply, the newest first.
fn outcomes(fields: &mut Fields<'_>) -> Result<Vec<Outcome>, DecodeError> {
    let text = str::from_utf8(if fields.is_empty() { b"" } else { fields.bytes()? }).ok();
    let all = text.and_then(|text| text.split_terminator(';').map(Outcome::parse).collect());
    all.ok_or(DecodeError::new("latch", "no list of outcomes"))
}

impl Outcome {
    fn parse(entry: &str) -> Option<Self> {
        let (generation, rest) = entry.split_once('=')?;
        let (code, opener) = rest.split_at_checked(1)?;
        Some(Self {
            generation: generation.parse().ok()?,
            state: State::of(code.parse().ok()?)?,
            opener: (!opener.is_empty()).then(|| opener.to_owned()),
        })
    }
}

/// The reply to a wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitReply {
    /// The state. The session is registered only while the latch [waits](State::Waits).
    pub state: State,
    /// The generation in that state; 0 if none is known.
    pub generation: u64,
    /// When to ask again.
    pub check_ms: u64,
    /// How recent generations have ended.
    pub outcomes: Vec<Outcome>,
}

impl WaitReply {
    /// Reads the reply of the wait script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "wait")?;
        let state = State::of(fields.number()?).ok_or(fields.unknown_code())?;
        Ok(Self {
            state,
            generation: fields.number()?,
            check_ms: fields.number()?,
            outcomes: outcomes(&mut fields)?,
        })
    }
}

/// The reply to a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetReply {
    /// This call ended the generation.
    Reset {
        /// Call again at once: there are more sessions to notify.
        again: bool,
    },
    /// Another call or an earlier copy of this one had ended it.
    Before {
        /// Call again at once: there are more sessions to notify.
        again: bool,
    },
    /// Another generation is armed, or none.
    Other,
}

impl ResetReply {
    /// Reads the reply of the reset script.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "reset")?;
        match fields.number()? {
            1 => Ok(Self::Reset { again: fields.flag()? }),
            2 => Ok(Self::Before { again: fields.flag()? }),
            0 => Ok(Self::Other),
            _ => Err(fields.unknown_code()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(numbers: &[i64]) -> Reply {
        Reply::List(numbers.iter().map(|number| Reply::Int(*number)).collect())
    }

    #[test]
    fn ids_of_calls_users_and_arms_never_meet() {
        let ids = [Counter::Call("x").id(), Counter::Named(b"x").id(), Counter::Named(b"ux").id()];
        assert_eq!(ids, [b"ux".to_vec(), b"nx".to_vec(), b"nux".to_vec()]);
    }

    #[test]
    fn states_come_back_from_their_codes() {
        for state in [State::Waits, State::Open, State::Reset, State::NotArmed] {
            assert_eq!(State::of(state.code()), Some(state));
        }
        assert_eq!(State::of(4), None);
    }

    #[test]
    fn outcomes_are_read_or_refused() {
        let read = |text: &str| {
            CountReply::decode(&Reply::List(vec![Reply::Int(3), Reply::Bytes(text.into())]))
                .map(|it| it.1)
        };
        let opened = Outcome { generation: 9, state: State::Open, opener: Some("ab".into()) };
        let reset = Outcome { generation: 7, state: State::Reset, opener: None };
        assert_eq!(read("9=1ab;7=2;").unwrap(), [opened, reset]);
        assert_eq!(read("").unwrap(), []);
        for bad in ["9", "9=;", "=1;", "9=7;", "9=é;", ";"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn replies_are_read_or_refused() {
        let counted = CountReply::Counted { left: 2, again: false };
        assert_eq!(CountReply::decode(&list(&[1, 2, 0])).unwrap(), (counted, vec![]));
        assert_eq!(CountReply::decode(&list(&[3])).unwrap().0, CountReply::NotArmed);
        assert_eq!(CountReply::decode(&list(&[2, 7])).unwrap(), (CountReply::Reset, vec![]));
        assert_eq!(ResetReply::decode(&list(&[0, 0])).unwrap(), ResetReply::Other);
        let waits =
            WaitReply { state: State::Waits, generation: 7, check_ms: 1000, outcomes: vec![] };
        assert_eq!(WaitReply::decode(&list(&[0, 7, 1000])).unwrap(), waits);
        for bad in [list(&[]), list(&[9, 1, 1]), list(&[1]), Reply::Nil] {
            assert!(CountReply::decode(&bad).is_err(), "{bad:?}");
            assert!(WaitReply::decode(&bad).is_err(), "{bad:?}");
            assert!(LookReply::decode(&bad).is_err(), "{bad:?}");
        }
    }
}
