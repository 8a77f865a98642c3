//! Trials: calls that show whether a server runs the scripts, and what it means if one is refused.

use crate::call::Call;
use crate::keys::Keys;
use crate::kinds::kinds;
use crate::terms::{Acquisition, Mode, Share, Terms};
use crate::verbs::{TrialPlan, Verbs};
use crate::wire::acquisition_id;

const LEASE_MS: u64 = 1_000;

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

/// All trials, the essential one first.
pub fn trials() -> [Trial; 3] {
    let planned = kinds().filter_map(|verbs| Some((verbs, verbs.trial?))).enumerate();
    let trials = planned.map(|(place, (verbs, TrialPlan { whose, shares, limit }))| Trial {
        kind: verbs.kind,
        is_essential: place == 0,
        whose,
        verbs,
        shares,
        limit,
    });
    trials.collect::<Vec<_>>().try_into().expect("three kinds have scripts of their own")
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
            ("the check", verbs.check(keys, limit, [(waiter, 0)], terms)),
            ("renewal", verbs.renew(keys, &held, LEASE_MS)),
            ("listing the holders", verbs.inspect(keys, 1)),
            ("listing the queue", verbs.queue(keys, 1)),
            ("release", verbs.release(keys, &held, false, 0, terms)),
            ("cancelling", verbs.release(keys, &waiting, false, 0, terms)),
        ];
        let attempt = |(verb, call)| Attempt { what: format!("{}{verb}", self.whose), call };
        calls.into_iter().map(attempt).collect()
    }
}
