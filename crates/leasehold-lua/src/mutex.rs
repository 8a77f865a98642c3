//! The mutex: its scripts, and adoption.

use crate::call::{Call, Words};
use crate::keys::Keys;
use crate::script::Script;
use crate::terms::{Acquisition, Share};
use crate::verbs::{TrialPlan, Verbs};

static ACQUIRE: Script = Script::new("mutex/acquire", include_str!("../lua/mutex/acquire.lua"));
static CHECK: Script = Script::new("mutex/check", include_str!("../lua/mutex/check.lua"));
static RELEASE: Script = Script::new("mutex/release", include_str!("../lua/mutex/release.lua"));
static RENEW: Script = Script::new("mutex/renew", include_str!("../lua/mutex/renew.lua"));
static ADOPT: Script = Script::new("mutex/adopt", include_str!("../lua/mutex/adopt.lua"));
static FORCE_RELEASE: Script =
    Script::new("mutex/force_release", include_str!("../lua/mutex/force_release.lua"));
static INSPECT: Script = Script::new("mutex/inspect", include_str!("../lua/mutex/inspect.lua"));
static QUEUE: Script = Script::new("mutex/queue", include_str!("../lua/mutex/queue.lua"));

/// All its scripts.
pub fn scripts() -> [&'static Script; 8] {
    [&ACQUIRE, &CHECK, &RELEASE, &RENEW, &ADOPT, &FORCE_RELEASE, &INSPECT, &QUEUE]
}

/// The verbs that every kind has.
pub static VERBS: Verbs = Verbs {
    kind: "mutex",
    acquire: &ACQUIRE,
    check: &CHECK,
    release: &RELEASE,
    renew: &RENEW,
    inspect: &INSPECT,
    queue: &QUEUE,
    force_release: &FORCE_RELEASE,
    keys: Keys::exclusive,
    renewal_keys: holds_and_gone,
    seeks_lowest_limit: false,
    trial: Some(TrialPlan { whose: "", shares: [Share::Exclusive; 2], limit: None }),
};

/// The keys of a script that grants nothing.
fn holds_and_gone(keys: &Keys) -> Words {
    Words::from([&*keys.holds, &keys.gone])
}

/// Adopts all holds of this acquisition's owner. [`AdoptReply`](crate::reply::AdoptReply) reads the reply.
pub fn adopt(keys: &Keys, acquisition: Acquisition<'_>) -> Call {
    Call { script: &ADOPT, keys: holds_and_gone(keys).with(&*keys.queue), args: acquisition.args() }
}
