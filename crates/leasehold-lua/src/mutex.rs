//! The mutex: its scripts, and adoption.

use crate::call::{Call, Words};
use crate::keys::Keys;
use crate::script::{Script, script};
use crate::terms::{Acquisition, Share};
use crate::verbs::{TrialPlan, Verbs};

static ACQUIRE: Script = script!("mutex/acquire");
static CHECK: Script = script!("mutex/check");
static RELEASE: Script = script!("mutex/release");
static RENEW: Script = script!("mutex/renew");
static ADOPT: Script = script!("mutex/adopt");
static FORCE_RELEASE: Script = script!("mutex/force_release");
static INSPECT: Script = script!("mutex/inspect");
static QUEUE: Script = script!("mutex/queue");

/// All its scripts.
pub static SCRIPTS: &[&Script] =
    &[&ACQUIRE, &CHECK, &RELEASE, &RENEW, &ADOPT, &FORCE_RELEASE, &INSPECT, &QUEUE];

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
    limit_sign: None,
    ignores_maxmemory: false,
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
