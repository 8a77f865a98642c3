//! The read-write lock: its scripts, and what only a read-write lock has.

use crate::call::{Call, Words};
use crate::keys::Keys;
use crate::mutex;
use crate::script::Script;
use crate::terms::{Acquisition, Share, Terms};
use crate::verbs::{TrialPlan, Verbs};

static ACQUIRE: Script = Script::new("rwlock/acquire", include_str!("../lua/rwlock/acquire.lua"));
static CHECK: Script = Script::new("rwlock/check", include_str!("../lua/rwlock/check.lua"));
static RELEASE: Script = Script::new("rwlock/release", include_str!("../lua/rwlock/release.lua"));
static FORCE_RELEASE: Script =
    Script::new("rwlock/force_release", include_str!("../lua/rwlock/force_release.lua"));
static INSPECT: Script = Script::new("rwlock/inspect", include_str!("../lua/rwlock/inspect.lua"));
static RENEW: Script = Script::new("rwlock/renew", include_str!("../lua/rwlock/renew.lua"));
static EXCHANGE: Script =
    Script::new("rwlock/exchange", include_str!("../lua/rwlock/exchange.lua"));
static ADOPT: Script = Script::new("rwlock/adopt", include_str!("../lua/rwlock/adopt.lua"));

/// All its scripts.
pub fn scripts() -> [&'static Script; 8] {
    [&ACQUIRE, &CHECK, &RELEASE, &RENEW, &EXCHANGE, &ADOPT, &FORCE_RELEASE, &INSPECT]
}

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
    seeks_lowest_limit: false,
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
