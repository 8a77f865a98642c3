//! Holds that exclude each other never overlap.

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
        self.check_gate(&grant.label);
    }

    /// Checks that these holds may overlap. The limit of a semaphore may have changed since some of them were granted,
    /// so the highest of those limits counts.
    fn check_together(&self, mut grants: BTreeMap<(String, String), Grant>) {
        let all = grants.len();
        let limit = {
            let state = self.state.lock();
            grants.retain(|(label, _), _| !state.may_overlap(label));
            let limits = grants.values().filter_map(|grant| {
                state.limits.get(&grant.owner).or(state.limits_by_label.get(&grant.label))
            });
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
}
