//! With a quarantine, neither lost data nor a second primary excuses an overlap (I24), and only a fault begins one.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_runtime::simulation::mark;

use super::{Checker, State};
use crate::lock_state::LockState;
use crate::promises::Promise;

#[derive(Debug, Default)]
pub(super) struct Quarantine {
    /// The clients have the option.
    is_wanted: bool,
    /// The clients have the option, and no clock was set forward.
    is_in_force: bool,
    /// The label of each hold that any primary has had, by its id.
    labels: BTreeMap<String, String>,
    /// The labels of those that an operator has ended, or that were adopted.
    taken_away: BTreeSet<String>,
}

impl State {
    /// Whether others may hold the lock beside the hold with this label.
    pub(super) fn may_overlap(&self, label: &str) -> bool {
        let Quarantine { is_in_force, taken_away, .. } = &self.quarantine;
        taken_away.contains(label) || !is_in_force && self.excuses.forgotten.contains(label)
    }
}

impl Checker {
    pub(crate) fn expect_quarantine(&self) {
        self.state.lock().quarantine.is_in_force = true;
        self.state.lock().quarantine.is_wanted = true;
    }

    /// This also makes a marker look older than it is.
    pub(crate) fn clock_set_forward(&self) {
        self.state.lock().quarantine.is_in_force = false;
    }

    /// Notes the holds at the primary, or at a former one.
    pub(super) fn note_taken_away(&self, lock: &LockState) {
        let Quarantine { is_in_force: true, labels, taken_away, .. } =
            &mut self.state.lock().quarantine
        else {
            return;
        };
        labels.extend(lock.holds.iter().map(|(label, hold)| (hold.id.clone(), label.clone())));
        taken_away.extend(lock.taken_away.iter().filter_map(|id| labels.get(id).cloned()));
    }

    /// Checks a request that has ended. The marker was old enough when the run began.
    pub(super) fn check_quarantine(&self, label: &str, is_quarantined: bool) {
        if is_quarantined {
            mark("a wait ended in a quarantine");
        }
        let started = self.state.lock().started;
        let is_wanted = self.state.lock().quarantine.is_wanted;
        if is_wanted || is_quarantined {
            self.case(Promise::Quarantine).excused_if(!self.is_healthy_since(started)).fails_if(
                is_quarantined,
                format_args!("{label} meets a quarantine on a healthy server"),
            );
        }
    }
}
