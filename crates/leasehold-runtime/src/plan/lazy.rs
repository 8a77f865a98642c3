//! Defers the [`Plan`] of an acquire until its call is sent.
//!
//! A plan takes a system call for its id, and several allocations. Under overload, most acquires never send a call, and
//! their plans would use up the CPU time that the holders need.

use std::sync::{Arc, OnceLock};

use super::acquisition::{Acquisition, Identity, Plan};
use super::spec::Spec;

/// A plan that may not be made yet. Only that of a [plain](Acquisition::is_plain) acquire can be deferred.
pub(crate) struct LazyPlan {
    pub(crate) spec: Arc<Spec>,
    plan: OnceLock<Arc<Plan>>,
}

impl LazyPlan {
    pub(crate) fn plain(spec: Arc<Spec>) -> Self {
        Self { spec, plan: OnceLock::new() }
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.get().is_none_or(|plan| plan.acquisition.is_plain)
    }

    /// The plan, if it was made. Otherwise no call was sent for it.
    pub(crate) fn get(&self) -> Option<&Arc<Plan>> {
        self.plan.get()
    }

    /// Makes the plan if necessary.
    pub(crate) fn force(&self, identity: &Identity) -> &Arc<Plan> {
        self.plan.get_or_init(|| {
            let mut acquisition = Acquisition::new(None, identity, &self.spec, None);
            acquisition.is_plain = true;
            Arc::new(Plan { spec: self.spec.clone(), acquisition })
        })
    }
}

impl From<Arc<Plan>> for LazyPlan {
    fn from(plan: Arc<Plan>) -> Self {
        Self { spec: plan.spec.clone(), plan: plan.into() }
    }
}
