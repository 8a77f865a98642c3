//! Passes an answer from the sender to its waiter, which may no longer be polled.

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::ask::{Asked, Entered};
use super::hold::Hold;
use crate::error::LostReason;
use crate::handle::Task;

/// An answer that its waiter has not taken yet.
pub(super) struct Delivery {
    asked: Asked,
    /// Tells the worker that the grant was taken.
    receipt: Option<oneshot::Sender<()>>,
}

impl From<Asked> for Delivery {
    fn from(asked: Asked) -> Self {
        Self { asked, receipt: None }
    }
}

impl Delivery {
    /// The answer to one of the session's places. The worker releases a grant that is not taken within a grant lease. The
    /// server would not do that in time, because an acquire or a check may have given it the full lease.
    pub(super) fn expiring(asked: Asked) -> Self {
        let Ok(Some(Entered { flight, grant: Some(state), .. })) = &asked else {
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
    pub(super) fn take(self) -> Asked {
        if self.receipt.is_some_and(|receipt| receipt.send(()).is_err())
            && let Ok(Some(Entered { grant: Some(state), .. })) = &self.asked
        {
            state.lose(LostReason::Expired);
        }
        self.asked
    }
}
