//! Gives a cause to the timeouts of an overload.
//!
//! Redis names a holder only to a waiter that leaves its queue, and under overload most waiters never get there. So a
//! lock's local queue remembers the latest such holder, and the waiters that were waiting at that moment report it too.

use std::sync::Arc;

use super::running_dispatcher;
use crate::clock::now;
use crate::error::AcquireError;
use crate::handle::Core;
use crate::holder::Sighting;
use crate::ops::wait::Wait;
use crate::plan::Spec;
use crate::state::MAX_QUEUEING_DELAY;

/// Remembers the holder that a timeout names, or adds one to a timeout that names none. Does nothing unless the lock
/// has a local queue.
pub(crate) fn share_cause(core: &Core, spec: &Spec, wait: Wait, error: &mut AcquireError) {
    let AcquireError::TimedOut { position, holder, held_by_this_session, .. } = error else {
        return;
    };
    let Some(dispatcher) = running_dispatcher(core, spec) else { return };
    let sighted =
        holder.as_deref().map(|holder| Arc::new(Sighting { holder: holder.clone(), at: now() }));
    let Some((latest, held_back)) = dispatcher.latest_sighting(spec.key(), sighted) else { return };
    // A session with one place in the queue gets one reply per wait. Without a margin, a wait could fit between two.
    if wait.began.since(latest.at) > MAX_QUEUEING_DELAY {
        return;
    }
    let holder = holder.get_or_insert_with(|| {
        let mut holder = latest.holder_now();
        holder.contention.first_position = position.unwrap_or(0);
        Box::new(holder)
    });
    holder.contention.held_back = held_back;
    *held_by_this_session = holder.session == core.identity.trace;
}
