//! Shows many objects with one call.

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::inspect::{Inspection, QueueReply};
use crate::keys::{Keys, LatchKeys, ObjectName};
use crate::kinds::kinds;
use crate::latch::LookReply;
use crate::script::Script;

static LIST: Script = Script::new("operator/list", include_str!("../lua/operator/list.lua"));

const LATCH: &str = "latch";

pub(crate) fn scripts() -> [&'static Script; 1] {
    [&LIST]
}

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
