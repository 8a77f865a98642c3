//! Passes an answer from the dispatcher to its waiter, which may no longer be polled.

use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::error::LostReason;
use crate::handle::Task;
use crate::ops::ask::Entered;
use crate::ops::ask_all::AskedAll;
use crate::ops::hold::Hold;

/// An answer that its waiter has not taken yet.
pub(super) struct Delivery {
    asked: AskedAll,
    /// Tells the worker that the grant was taken.
    receipt: Option<oneshot::Sender<()>>,
}

impl From<AskedAll> for Delivery {
    fn from(asked: AskedAll) -> Self {
        Self { asked, receipt: None }
    }
}

impl Delivery {
    /// The answer to a shared place. The worker releases a grant that is not taken within a grant lease. The
    /// server would not do that in time, because an acquire or a check may have given it the full lease.
    pub(super) fn expiring(asked: AskedAll) -> Self {
        let Ok([Entered { flight, grant: Some(state), .. }]) = asked.as_deref() else {
            return asked.into();
        };
        let (session, state) = (flight.session.clone(), state.clone());
        let (receipt, mut taken) = oneshot::channel();
        flight.session.give(Task::Run(Box::pin(async move {
            if timeout(session.core.settings.grant_lease, &mut taken).await.is_err() {
                taken.close();
                if taken.try_recv().is_err() {
                    state.lose(LostReason::Expired);
                    drop(Hold::new(session, state));
                }
            }
        })));
        Self { asked, receipt: Some(receipt) }
    }

    /// A grant that is taken too late has expired, even if the worker is still about to end it.
    pub(super) fn take(self) -> AskedAll {
        if self.receipt.is_some_and(|receipt| receipt.send(()).is_err())
            && let Ok([Entered { grant: Some(state), .. }]) = self.asked.as_deref()
        {
            state.lose(LostReason::Expired);
        }
        self.asked
    }
}
