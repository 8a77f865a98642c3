//! Gives a cause to the timeouts of an overload.
//!
//! Redis names a holder only to a waiter that leaves its queue, and under overload most waiters never get there. So a
//! lock's local queue remembers the latest such holder, and the waiters that were waiting at that moment report it too.
//!
//! The same goes for a semaphore's pause. The session forgets a pause when it ends, or at the next grant.

use std::sync::Arc;
use std::time::Duration;

use super::running_dispatcher;
use crate::clock::now;
use crate::error::AcquireError;
use crate::handle::Core;
use crate::holder::Sighting;
use crate::ops::wait::Wait;
use crate::plan::Spec;

/// A waiter ignores a holder that was seen more than this before its wait began. A session with one place in the queue
/// sees one holder per wait, so without this margin a wait could fall between two sightings.
const SIGHTING_MARGIN: Duration = Duration::from_millis(25);

/// Remembers the holder that a timeout names, or adds one to a timeout that names none. Does nothing unless the lock
/// has a local queue.
pub(crate) fn share_cause(core: &Core, spec: &Spec, wait: Wait, error: &mut AcquireError) {
    let AcquireError::TimedOut { position, holder, held_by_this_session, .. } = error else {
        return;
    };
    let Some(dispatcher) = running_dispatcher(core, spec) else { return };
    let own =
        holder.as_deref().map(|holder| Arc::new(Sighting { holder: holder.clone(), at: now() }));
    let Some((latest, held_back)) = dispatcher.latest_sighting(spec.key(), own) else { return };
    if holder.is_none() && wait.began.since(latest.at) <= SIGHTING_MARGIN {
        *holder = latest.report(position.unwrap_or(0)).map(Box::new);
    }
    if let Some(holder) = holder {
        holder.contention.held_back = held_back;
        *held_by_this_session = holder.session == core.identity.trace;
    }
}
