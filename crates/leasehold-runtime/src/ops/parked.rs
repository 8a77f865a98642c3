//! The acquisition inside a [`Place`](crate::Place), from `enqueue` until the place is awaited.
//!
//! The lock may be granted while nobody awaits the place. Such a grant gets a deadline (`uncollected.rs`), so that it
//! cannot block the queue for a whole lease.

use super::ask::Entered;
use super::uncollected::{miss_turn, watch_grant};
use crate::error::AcquireError;
use crate::state::Outcome;

/// An acquisition that has joined the queue, and that nobody awaits yet.
pub(crate) struct Parked(Entered);

impl Parked {
    pub(crate) fn new(entered: Entered) -> Self {
        let core = &entered.flight.session.core;
        let plan = &entered.flight.plan;
        // The flag comes first, so that a concurrent grant either sees it or is seen here.
        plan.set_parked(true);
        if let Some(state) = core.acquisitions.held(plan.uuid()) {
            watch_grant(core, &state);
        }
        Self(entered)
    }

    /// Returns the acquisition, or `None` if it has missed its turn and has to queue again.
    pub(crate) fn resume(self) -> Result<Option<Entered>, AcquireError> {
        let mut entered = self.0;
        entered.flight.plan.set_parked(false);
        match entered.flight.try_decision() {
            Some(Outcome::Granted(state)) => entered.grant = Some(state),
            Some(Outcome::Refused(error)) => return Err(error),
            None => {}
        }
        if entered.grant.as_ref().is_some_and(|state| state.is_forfeited()) {
            miss_turn(&entered.flight.session.core, &entered.flight.plan)?;
            return Ok(None);
        }
        Ok(Some(entered))
    }
}
