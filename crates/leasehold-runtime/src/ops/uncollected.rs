//! Grants that their waiters have not collected yet.
//!
//! The session learns of a grant on its own thread, while the waiter may be a [`Place`](crate::Place) that nobody awaits,
//! or a future that is not polled. So the session sets a deadline, one *turn* ahead, and the worker releases the lock if
//! the waiter has not collected it by then. The grant's lease can't do that, because it has to outlast an outage. For the
//! usual grant, which the worker receives, `worker/grants.rs` sets that deadline and needs no timer.
//!
//! `FairLock::keep_turn` sets a later deadline. Until then the watchdog renews the grant by one turn at a time, so
//! a crash delays the queue no longer than without the option (I12).

use std::time::Duration;

use crate::clock::now;
use crate::error::AcquireError;
use crate::event::Event;
use crate::handle::Core;
use crate::plan::Plan;
use crate::state::HoldState;
use crate::telemetry;

/// Sets the deadline of a new grant, if it needs one. Call this before the waiter can collect the grant.
pub(crate) fn watch_grant(core: &Core, state: &HoldState) {
    let options = state.plan.options();
    if let Some(kept_for) = options.keep_turn {
        let renew_by = core.settings.turn(options);
        set_deadline(core, state, kept_for.max(core.settings.turn), Some(renew_by));
    } else if state.plan.is_parked() {
        expire_unless_collected(core, state);
    }
}

/// Releases a grant unless its waiter collects it within a turn.
pub(super) fn expire_unless_collected(core: &Core, state: &HoldState) {
    set_deadline(core, state, core.settings.turn, None);
}

fn set_deadline(core: &Core, state: &HoldState, within: Duration, renew_by: Option<Duration>) {
    if state.set_collection_deadline(now().plus(within), renew_by) {
        core.schedule.add_renewal(state, state.first_renewal(core.settings.turn));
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
