//! Grants that their waiters have not collected yet.
//!
//! The session learns of a grant on its own thread, while the waiter may be a [`Place`](crate::Place) that nobody awaits,
//! or a future that is not polled. Such a grant usually has the short grant lease, and simply expires. But it has the full
//! lease if the session's own acquire or check has caused it. So the session sets a deadline for the grant of a place, and
//! the watchdog releases the lock if the waiter has not collected it by then.
//!
//! `FairLock::keep_turn` sets a later deadline. Until then the watchdog renews the grant by one grant lease at a time, so
//! a crash delays the queue no longer than without the option (I12).

use std::time::Duration;

use super::ask::Entered;
use crate::clock::now;
use crate::error::AcquireError;
use crate::event::Event;
use crate::handle::Core;
use crate::plan::Plan;
use crate::state::{HoldState, Outcome};
use crate::telemetry;

/// Sets the deadline of a new grant, if it needs one. Call this before the waiter can collect the grant.
pub(crate) fn watch_grant(core: &Core, state: &HoldState) {
    let options = state.plan.options();
    if let Some(kept_for) = options.keep_turn {
        let renew_by = core.settings.first_lease(options);
        set_deadline(core, state, kept_for.max(core.settings.grant_lease), Some(renew_by));
    } else if state.plan.is_parked() {
        expire_unless_collected(core, state);
    }
}

/// Releases a grant unless its waiter collects it within a grant lease.
pub(super) fn expire_unless_collected(core: &Core, state: &HoldState) {
    set_deadline(core, state, core.settings.grant_lease, None);
}

fn set_deadline(core: &Core, state: &HoldState, within: Duration, renew_by: Option<Duration>) {
    if state.set_collection_deadline(now().plus(within), renew_by) {
        core.schedule.add_renewal(state, state.first_renewal());
    }
}

/// Reports that a waiter has lost its grant. Fails if the waiter must not go to the back of the queue.
pub(crate) fn miss_turn(core: &Core, plan: &Plan) -> Result<(), AcquireError> {
    let spec = &plan.spec;
    if spec.is_fair_lock() {
        telemetry::missed_turn(spec);
        core.events
            .emit_for(plan.acquisition.trace, &Event::MissedTurn { name: spec.name().clone() });
    }
    match spec.options.keep_turn {
        Some(_) => Err(AcquireError::MissedTurn { name: spec.name().clone() }),
        None => Ok(()),
    }
}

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
