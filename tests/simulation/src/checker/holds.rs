//! Holds that exclude each other never overlap, and fencing tokens grow.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Weak;

use leasehold_lua::Share;
use leasehold_runtime::simulation::mark;
use leasehold_runtime::{Guard, Mode};

use super::Checker;
use crate::lock_state::fit_together;
use crate::promises::Promise;

/// A hold that a client has acquired.
#[derive(Debug, Clone)]
pub(crate) struct Grant {
    /// The label of the acquisition, in the log and at the server.
    pub(crate) label: String,
    pub(crate) owner: String,
    pub(crate) share: Share,
    pub(crate) token: Option<u64>,
    pub(crate) guard: Weak<dyn Hold>,
}

/// Any kind of guard.
pub(crate) trait Hold: fmt::Debug + Send + Sync {
    fn is_held(&self) -> bool;
}

impl<M: Mode> Hold for Guard<M> {
    fn is_held(&self) -> bool {
        Self::is_held(self)
    }
}

/// All holds that may still exist.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    grants: BTreeMap<(String, String), Grant>,
    /// The writer with the highest fencing token so far.
    highest: Option<Grant>,
}

impl Grant {
    fn is_held(&self) -> bool {
        self.guard.upgrade().is_some_and(|guard| guard.is_held())
    }
}

impl Checker {
    /// Checks a new hold. A guard that has reported the loss of its lock never reports it as held again, so an overlap
    /// always begins with a new guard. Checking each new guard is therefore enough.
    pub(crate) fn granted(&self, grant: &Grant) {
        if !grant.is_held() {
            return mark("a hold was over when its guard was handed out");
        }
        // `is_held` may emit an event, and its listener may call the checker. So the state must not be locked here.
        let mut grants = self.state.lock().holds.grants.clone();
        grants.retain(|_, other| other.is_held());
        grants.insert((grant.label.clone(), grant.owner.clone()), grant.clone());
        self.state.lock().holds.grants = grants.clone();
        self.check_together(grants);
        self.check_token(grant);
    }

    /// Checks that these holds may overlap. The limit of a semaphore may have changed since some of them were granted,
    /// so the highest of those limits counts.
    fn check_together(&self, mut grants: BTreeMap<(String, String), Grant>) {
        let all = grants.len();
        let limit = {
            let state = self.state.lock();
            grants.retain(|(label, _), _| !state.may_overlap(label));
            let limits = grants.values().filter_map(|grant| state.limits.get(&grant.owner));
            limits.max().copied().unwrap_or_default()
        };
        let parts: Vec<_> = grants.values().map(|grant| (&*grant.owner, grant.share)).collect();
        let labels: Vec<_> = grants.keys().map(|(label, _)| label.as_str()).collect();
        let problem = || format!("{} hold the lock at the same time", labels.join(" and "));
        let problem = (!fit_together(&parts, limit)).then(problem);
        // The holds that have no excuse must fit together all the same.
        self.case(Promise::Exclusion)
            .excused_if(grants.len() < all && problem.is_none())
            .fails_with(problem);
    }

    /// Checks that the token of a writer is higher than all earlier ones, and that a reader gets the token of the last
    /// writer. An owner that acquires the lock again keeps its token.
    fn check_token(&self, grant: &Grant) {
        let Grant { label, owner, share, token, .. } = grant;
        let Some(token) = token else { return };
        let mut state = self.state.lock();
        let excuses = &state.excuses;
        let may_restart =
            excuses.lost_token && (*share == Share::Read || !excuses.set_back.is_zero());
        let is_excused = may_restart || excuses.forgotten.contains(label);
        let is_deposed = excuses.deposed.contains(label);
        let grows = |highest: &Grant| match share {
            Share::Exclusive | Share::Passing if highest.owner != *owner => {
                Some(*token) > highest.token
            }
            Share::Exclusive | Share::Passing | Share::Read => Some(*token) >= highest.token,
            Share::Weight(_) => true,
        };
        let not_below = state.holds.highest.as_ref().filter(|highest| !grows(highest));
        let problem = not_below.map(|Grant { label: before, token: highest, .. }| {
            format!("{label} has token {token}, after {before} had {}", highest.unwrap_or_default())
        });
        if problem.is_none() && *share == Share::Exclusive && !is_deposed {
            state.holds.highest = Some(grant.clone());
        }
        self.case(Promise::Tokens).excused_if(is_excused).fails_with(problem);
    }
}
