//! The way of an answer from the sender to its waiter, which may no longer be polled.

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::ask::{Asked, Entered};
use super::hold::Hold;
use crate::error::LostReason;

/// An answer that its waiter has not taken yet.
pub(super) struct Delivery {
    asked: Asked,
    /// The sender waits for this, if it has to end a grant that is not taken.
    receipt: Option<oneshot::Sender<()>>,
}

impl From<Asked> for Delivery {
    fn from(asked: Asked) -> Self {
        Self { asked, receipt: None }
    }
}

impl Delivery {
    /// A grant that is taken too late has expired, even if the sender is still about to end it.
    pub(super) fn take(self) -> Asked {
        if self.receipt.is_some_and(|receipt| receipt.send(()).is_err())
            && let Ok(Some(Entered { grant: Some(state), .. })) = &self.asked
        {
            state.lose(LostReason::Expired);
        }
        self.asked
    }
}

/// Gives an answer to its waiter, and ends a grant that is not taken within a grant lease. The server would not do that
/// in time, because a grant that an acquire has returned, or that has been checked, has the full lease.
pub(super) async fn deliver(waiter: oneshot::Sender<Delivery>, asked: Asked) {
    let (session, state) = match &asked {
        Ok(Some(Entered { flight, grant: Some(state), .. }))
            if state.deadline().left() > flight.session.core.settings.grant_lease =>
        {
            (flight.session.clone(), state.clone())
        }
        _ => return drop(waiter.send(asked.into())),
    };
    let (receipt, mut taken) = oneshot::channel();
    drop(waiter.send(Delivery { asked, receipt: Some(receipt) }));
    if timeout(session.core.settings.grant_lease, &mut taken).await.is_err() {
        taken.close();
        if taken.try_recv().is_err() {
            state.lose(LostReason::Expired);
            drop(Hold::new(session, state));
        }
    }
}
