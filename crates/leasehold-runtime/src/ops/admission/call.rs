//! The call of an acquire that admission control holds back in a local (in-process) queue. The dispatcher sends the
//! call, and reports the reply to the controller as a [`Verdict`].

use std::sync::Arc;

use super::controller::Verdict;
use crate::error::AcquireError;
use crate::handle::{Core, SessionHandle};
use crate::ops::ask::{Entered, ask};
use crate::ops::ask_all::{AskedAll, ask_all};
use crate::ops::wait::Wait;
use crate::plan::{LazyPlan, Plan, Spec};

#[derive(Clone)]
pub(super) enum AcquireCall {
    Lock(Arc<LazyPlan>),
    /// One plan for each member. Never empty.
    MultiLock(Arc<[Arc<Plan>]>),
}

impl AcquireCall {
    /// The plans that were made so far.
    pub(super) fn plans(&self) -> &[Arc<Plan>] {
        match self {
            Self::Lock(plan) => plan.get().map_or(&[], std::slice::from_ref),
            Self::MultiLock(plans) => plans,
        }
    }

    /// The lock in whose local queue the call waits.
    pub(super) fn spec(&self) -> &Arc<Spec> {
        match self {
            Self::Lock(plan) => &plan.spec,
            Self::MultiLock(plans) => &plans[0].spec,
        }
    }

    pub(super) fn is_plain(&self) -> bool {
        match self {
            Self::Lock(plan) => plan.is_plain(),
            Self::MultiLock(plans) => plans[0].acquisition.is_plain,
        }
    }

    pub(super) async fn send(&self, session: &SessionHandle, wait: Wait) -> AskedAll {
        match self {
            Self::Lock(plan) => {
                ask(session, plan.force(&session.core.identity), wait).await.map(Vec::from_iter)
            }
            Self::MultiLock(plans) => ask_all(session, plans, wait).await,
        }
    }

    pub(super) fn verdict(&self, core: &Core, asked: &AskedAll) -> Verdict {
        match asked.as_deref() {
            Ok([]) => Verdict::Busy,
            Ok([Entered { grant: None, .. }]) => Verdict::Queued,
            Ok(_) => Verdict::Granted,
            Err(AcquireError::Saturated { .. }) => {
                let all = self.spec().options.max_waiters.unwrap_or_default();
                let own = core.acquisitions.count_waiters(self.spec().key());
                Verdict::QueueFull { sessions: all / own.max(1) }
            }
            Err(_) => Verdict::Failed,
        }
    }
}

/// Copies an answer whose verdict is [`Verdict::Busy`] or [`Verdict::QueueFull`].
pub(super) fn copy_refusal(asked: &AskedAll) -> AskedAll {
    let Err(AcquireError::Saturated { name, retry_after }) = asked else { return Ok(Vec::new()) };
    Err(AcquireError::Saturated { name: name.clone(), retry_after: *retry_after })
}
