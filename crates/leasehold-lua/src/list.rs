//! Shows many objects with one call.

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::inspect::{Inspection, Listed, QueueReply};
use crate::keys::{Keys, LatchKeys, ObjectName};
use crate::kinds::kinds;
use crate::latch::LookReply;
use crate::script::{Script, script};
use crate::{fair, multi, mutex};

static LIST: Script = script!("operator/list");
static GLANCE: Script = script!("operator/glance");

const LATCH: &str = "latch";

pub(crate) static SCRIPTS: &[&Script] = &[&LIST, &GLANCE];

/// Shows locks and latches, each with at most `most` holds and `most` waiters. All keys must share a slot. `None` if
/// one of them is of another kind.
pub fn list(objects: &[ObjectName<'_>], most: u32) -> Option<Call> {
    let (mut keys, mut args) = (Words::with_room(6 * objects.len()), Words::from([most]));
    for &object in objects {
        keys.append(&match object.kind {
            LATCH => LatchKeys::new(object).state(),
            kind => (kinds().find(|verbs| verbs.kind == kind)?.keys)(&Keys::new(object)),
        });
        args.push(object.kind);
    }
    Some(Call { script: &LIST, keys, args })
}

/// Whether [`glance`] takes objects of this kind.
pub fn is_like_mutex(kind: &str) -> bool {
    [mutex::VERBS.kind, fair::VERBS.kind, multi::QUORUM.kind].contains(&kind)
}

/// The short path of [`list`]: shows those of these mutexes that have one hold and no waiter, for less than half the work.
pub fn glance(mutexes: &[ObjectName<'_>]) -> Call {
    let all: Vec<_> = mutexes.iter().map(|mutex| Keys::new(*mutex)).collect();
    let keys = Words::with_room(2 * all.len()).with_all(all.iter().map(|keys| &*keys.holds));
    Call {
        script: &GLANCE,
        keys: keys.with_all(all.iter().map(|keys| &*keys.queue)),
        args: Words::new(),
    }
}

/// One object in the reply to [`list`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shown {
    /// The holds of a lock, and its queue if somebody waits.
    Lock(Inspection, Option<QueueReply>),
    /// The state of a latch.
    Latch(LookReply),
}

impl Shown {
    /// Reads the reply for these objects. It may end before the last one, so ask again for the others.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode_all(reply: &Reply, objects: &[ObjectName<'_>]) -> Result<Vec<Self>, DecodeError> {
        let shown = Fields::of(reply, "list")?.rest();
        if shown.is_empty() && !objects.is_empty() {
            return Err(DecodeError::new("list", "too short"));
        }
        shown.iter().zip(objects).map(|(reply, object)| Self::decode(reply, object.kind)).collect()
    }

    /// Reads the reply to [`glance`]. A mutex that needs [`list`] is `None`.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode_glance(reply: &Reply) -> Result<Vec<Option<Self>>, DecodeError> {
        let mut fields = Fields::of(reply, "glance")?;
        let (now_us, mut all) = (fields.number()?, Vec::new());
        while !fields.is_empty() {
            let hold = only_hold(fields.bytes()?, fields.bytes()?);
            all.push(hold.filter(|hold| hold.deadline_ms > now_us / 1000).map(|hold| {
                let (ends_ms, holds) = (hold.deadline_ms, vec![hold]);
                Self::Lock(
                    Inspection {
                        again: false,
                        now_us,
                        used: 1,
                        limit: 1,
                        waiters: 0,
                        ends_ms,
                        holds,
                        unlisted: 0,
                        pause_ms: 0,
                    },
                    None,
                )
            }));
        }
        Ok(all)
    }

    fn decode(reply: &Reply, kind: &str) -> Result<Self, DecodeError> {
        match Fields::of(reply, "list")?.rest() {
            [state] if kind == LATCH => Ok(Self::Latch(LookReply::decode(state)?)),
            [holds] => Ok(Self::Lock(Inspection::decode(holds)?, None)),
            [holds, queue] => {
                Ok(Self::Lock(Inspection::decode(holds)?, Some(QueueReply::decode(queue)?)))
            }
            _ => Err(DecodeError::new("list", "not an object")),
        }
    }
}

/// Reads the entry of a mutex as it is stored, because that takes Lua much longer.
fn only_hold(id: &[u8], entry: &[u8]) -> Option<Listed> {
    let mut parts = entry.splitn(3, |byte| *byte == b'|');
    let mut number = || str::from_utf8(parts.next()?).ok()?.parse().ok();
    let (deadline_ms, since_ms) = (number()?, number()?);
    let note = parts.next()?.to_vec();
    Some(Listed { id: id.to_vec(), cooling: false, permits: 1, deadline_ms, since_ms, note })
}
