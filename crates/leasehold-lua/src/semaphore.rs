//! The semaphore: its scripts, and what only a semaphore has.

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::keys::Keys;
use crate::mutex;
use crate::script::{Script, script};
use crate::terms::{Acquisition, Share, Terms};
use crate::verbs::{TrialPlan, Verbs};

static ACQUIRE: Script = script!("semaphore/acquire");
static CHECK: Script = script!("semaphore/check");
static RELEASE: Script = script!("semaphore/release");
static RENEW: Script = script!("semaphore/renew");
static FORCE_RELEASE: Script = script!("semaphore/force_release");
static INSPECT: Script = script!("semaphore/inspect");
static SET_LIMIT: Script = script!("semaphore/set_limit");
static RESET_LIMIT: Script = script!("semaphore/reset_limit");
static PAUSE: Script = script!("semaphore/pause");
static ADOPT: Script = script!("semaphore/adopt");

/// The largest limit and the largest number of permits. In the same key, larger numbers would look like deadlines.
pub const LARGEST: u32 = 999_999_999;

/// How long a semaphore lasts at least after its limit was set: 30 days.
const KEEP_LIMIT_MS: u64 = 30 * 24 * 3_600_000;

/// All its scripts.
pub static SCRIPTS: &[&Script] = &[
    &ACQUIRE,
    &CHECK,
    &RELEASE,
    &RENEW,
    &FORCE_RELEASE,
    &INSPECT,
    &SET_LIMIT,
    &RESET_LIMIT,
    &PAUSE,
    &ADOPT,
];

/// The verbs that every kind has.
pub static VERBS: Verbs = Verbs {
    kind: "semaphore",
    acquire: &ACQUIRE,
    check: &CHECK,
    release: &RELEASE,
    renew: &RENEW,
    inspect: &INSPECT,
    queue: mutex::VERBS.queue,
    force_release: &FORCE_RELEASE,
    keys: Keys::permits,
    renewal_keys: part_keys,
    limit_sign: None,
    ignores_maxmemory: false,
    trial: Some(TrialPlan {
        whose: "a semaphore's ",
        shares: [Share::Weight(1); 2],
        limit: Some(1),
    }),
};

/// The same verbs for the same keys, but the limit in a call is the number of its process. The lowest number of the live
/// processes applies.
pub static LOWEST: Verbs = Verbs { limit_sign: Some(b'-'), ..VERBS };

/// For the acquires of a process whose number [`LOWEST`] has counted a moment ago. They cost no more than those of [`VERBS`].
pub static COUNTED: Verbs = Verbs { limit_sign: Some(b'+'), ..VERBS };

/// The keys of a script that grants nothing.
fn part_keys(keys: &Keys) -> Words {
    Words::from([&*keys.holds, &keys.gone, &keys.notes])
}

/// Sets the limit.
pub fn set_limit(keys: &Keys, limit: u32, terms: Terms) -> Call {
    let args = Words::new().with(limit).with(KEEP_LIMIT_MS).with(terms);
    Call { script: &SET_LIMIT, keys: keys.permits(), args }
}

/// Takes back a limit that was set, or whose origin is unknown. `limit` applies if the server knows no live process.
pub fn reset_limit(keys: &Keys, limit: u32, terms: Terms) -> Call {
    Call { script: &RESET_LIMIT, keys: keys.permits(), args: Words::new().with(limit).with(terms) }
}

/// Reads the reply to [`set_limit`] or [`reset_limit`]: whether to call again at once.
///
/// # Errors
/// [`DecodeError`] on anything else.
pub fn limit_set(reply: &Reply) -> Result<bool, DecodeError> {
    Fields::of(reply, "set_limit")?.flag()
}

/// Pauses the semaphore for `pause_ms` from now, which must be at most seven days. 0 resumes it. `caller` is the id of
/// this call and its copies.
pub fn pause(keys: &Keys, caller: &str, pause_ms: u64, terms: Terms) -> Call {
    let args = Words::new().with(caller).with(pause_ms).with(terms);
    Call { script: &PAUSE, keys: keys.permits(), args }
}

/// The reply to [`pause`].
#[derive(Debug, PartialEq, Eq)]
pub struct PauseReply {
    /// The script reached its bound: call again at once.
    pub again: bool,
    /// The limit or the permits in use are too many for a pause.
    pub refused: bool,
}

impl PauseReply {
    /// Reads the reply.
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Self, DecodeError> {
        let mut fields = Fields::of(reply, "pause")?;
        Ok(Self { again: fields.flag()?, refused: fields.flag()? })
    }
}

/// Adopts all permits of this acquisition's owner.
pub fn adopt(keys: &Keys, acquisition: Acquisition<'_>) -> Call {
    Call { script: &ADOPT, keys: part_keys(keys).with(&*keys.queue), args: acquisition.args() }
}
