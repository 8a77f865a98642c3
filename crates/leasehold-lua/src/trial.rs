//! Trials: calls that show whether a server runs the scripts, and what it means if one is refused.

use crate::call::{Call, Reply, Words};
use crate::keys::Keys;
use crate::kinds::kinds;
use crate::script::{Script, script};
use crate::terms::{Acquisition, Mode, Share, Terms};
use crate::verbs::{TrialPlan, Verbs};
use crate::wire::acquisition_id;

const LEASE_MS: u64 = 1_000;

static PROBE: Script = script!("trial/probe");
static COMMANDS: Script = script!("trial/commands");

/// A primitive that is tried: one acquisition holds, and another one waits and is granted by the release.
#[derive(Debug)]
pub struct Trial {
    /// Part of the keys that the calls need.
    pub kind: &'static str,
    /// No primitive works without what this one needs.
    pub is_essential: bool,
    /// Stands before the name of a verb, as in "a semaphore's release".
    whose: &'static str,
    verbs: &'static Verbs,
    /// Of the holder and of the waiter.
    shares: [Share; 2],
    limit: Option<u32>,
}

/// One call of a trial.
#[derive(Debug)]
pub struct Attempt {
    /// The operation that does not work if the call is refused.
    pub what: String,
    /// The call.
    pub call: Call,
}

/// The trials of all kinds that have scripts of their own, the essential one first.
pub fn of_all_kinds() -> impl Iterator<Item = Trial> {
    let planned = kinds().filter_map(|verbs| Some((verbs, verbs.trial?))).enumerate();
    planned.map(|(place, (verbs, TrialPlan { whose, shares, limit }))| Trial {
        kind: verbs.kind,
        is_essential: place == 0,
        whose,
        verbs,
        shares,
        limit,
    })
}

impl Trial {
    /// The calls, in their order. `names` are two new names for the acquisitions.
    pub fn attempts(
        &self,
        keys: &Keys,
        names: [&str; 2],
        inbox: &[u8],
        terms: Terms,
    ) -> Vec<Attempt> {
        let id = |which: usize| acquisition_id(names[which], LEASE_MS, self.shares[which], inbox);
        let (held, waiting) = (id(0), id(1));
        let holder = Acquisition { id: &held, owner: "preflight", note: b"", lease_ms: LEASE_MS };
        let waiter = Acquisition { id: &waiting, owner: "another", ..holder };
        let (verbs, limit) = (self.verbs, self.limit);
        let wait = Mode::Wait { max_waiters: None };
        let calls = [
            ("acquire", verbs.acquire(keys, limit, holder, wait, terms)),
            ("waiting", verbs.acquire(keys, limit, waiter, wait, terms)),
            ("check", verbs.check(keys, limit, [(waiter, 0)], terms)),
            ("renewal", verbs.renew(keys, &held, LEASE_MS)),
            ("listing the holders", verbs.inspect(keys, 1, None)),
            ("listing the queue", verbs.queue(keys, 1, None)),
            ("release", verbs.release(keys, &held, false, 0, terms)),
            ("cancelling", verbs.release(keys, &waiting, false, 0, terms)),
        ];
        let attempt = |(verb, call)| Attempt { what: format!("{}{verb}", self.whose), call };
        calls.into_iter().map(attempt).collect()
    }
}

/// A call that changes nothing, and sends `message` to `inbox` as a release would. [`Probed`] reads its reply.
pub fn probe(keys: &Keys, inbox: &[u8], message: &str) -> Call {
    let args = Words::new().with(inbox).with(message);
    Call { script: &PROBE, keys: Words::from([&*keys.queue]), args }
}

/// The reply to a [`probe`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Probed {
    /// The error of a command that came with Redis 6.2. Empty if there was none.
    pub old: String,
    /// Why the message was not sent. Empty if it was.
    pub unsent: String,
}

impl Probed {
    /// Returns `None` for any other reply.
    pub fn decode(reply: &Reply) -> Option<Self> {
        let (old, unsent) = pairs(reply).pop()?;
        Some(Self { old, unsent })
    }
}

/// A call that tries the commands of all scripts on the keys of an unused lock. [`refused_commands`] reads its reply.
pub fn commands(keys: &Keys) -> Call {
    Call { script: &COMMANDS, keys: Words::from([&*keys.holds]), args: Words::new() }
}

/// The name and the error of each command that has failed.
pub fn refused_commands(reply: &Reply) -> Vec<(String, String)> {
    pairs(reply)
}

fn pairs(reply: &Reply) -> Vec<(String, String)> {
    let Reply::List(parts) = reply else { return Vec::new() };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pair = |pair: &[Reply]| match pair {
        [Reply::Bytes(first), Reply::Bytes(second)] => Some((text(first), text(second))),
        _ => None,
    };
    parts.chunks(2).filter_map(pair).collect()
}
