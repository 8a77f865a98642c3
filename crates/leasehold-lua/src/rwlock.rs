//! The read-write lock: its scripts, and what only a read-write lock has.

use crate::call::{Call, Words};
use crate::keys::Keys;
use crate::mutex;
use crate::script::{Script, script};
use crate::terms::{Acquisition, Share, Terms};
use crate::verbs::{TrialPlan, Verbs};

static ACQUIRE: Script = script!("rwlock/acquire");
static CHECK: Script = script!("rwlock/check");
static RELEASE: Script = script!("rwlock/release");
static FORCE_RELEASE: Script = script!("rwlock/force_release");
static INSPECT: Script = script!("rwlock/inspect");
static RENEW: Script = script!("rwlock/renew");
static EXCHANGE: Script = script!("rwlock/exchange");
static ADOPT: Script = script!("rwlock/adopt");

/// All its scripts.
pub static SCRIPTS: &[&Script] =
    &[&ACQUIRE, &CHECK, &RELEASE, &RENEW, &EXCHANGE, &ADOPT, &FORCE_RELEASE, &INSPECT];

/// The verbs that every kind has.
pub static VERBS: Verbs = Verbs {
    kind: "rwlock",
    acquire: &ACQUIRE,
    check: &CHECK,
    release: &RELEASE,
    renew: &RENEW,
    inspect: &INSPECT,
    queue: mutex::VERBS.queue,
    force_release: &FORCE_RELEASE,
    keys: Keys::all,
    renewal_keys: |keys| Words::from([&*keys.holds, &keys.gone, &keys.notes]),
    limit_sign: None,
    ignores_maxmemory: false,
    trial: Some(TrialPlan {
        whose: "a read-write lock's ",
        shares: [Share::Read, Share::Exclusive],
        limit: None,
    }),
};

/// Exchanges the hold `old` for this acquisition of the other side, by the same owner.
/// [`ExchangeReply`](crate::reply::ExchangeReply) reads the reply.
pub fn exchange(keys: &Keys, old: &[u8], acquisition: Acquisition<'_>, terms: Terms) -> Call {
    let Acquisition { id, owner, note, .. } = acquisition;
    let args = Words::new().with(old).with(id).with(owner).with(note).with(terms);
    Call { script: &EXCHANGE, keys: keys.all(), args }
}

/// Adopts all holds that this acquisition's owner has of one side.
/// [`AdoptReply`](crate::reply::AdoptReply) reads the reply.
pub fn adopt(keys: &Keys, acquisition: Acquisition<'_>, terms: Terms) -> Call {
    let args = acquisition.args().with(terms);
    let keys = Words::from([&*keys.holds, &keys.token, &keys.gone, &keys.notes, &keys.queue]);
    Call { script: &ADOPT, keys, args }
}
