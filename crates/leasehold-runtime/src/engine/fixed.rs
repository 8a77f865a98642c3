//! Fixed leases that have run while their hold waited for its caller.

use std::time::Duration;

use crate::error::AcquireError;
use crate::ops::{Hold, replicated};

/// Gives a fixed lease its full length again, because it counts from when the caller gets the guard. Waits up to
/// `within` for the reply. Replicas that had to confirm the grant have to confirm this too, which has its own limit.
pub(super) async fn restart_lease(hold: &Hold, within: Duration) -> Result<(), AcquireError> {
    // With a quarantine, only its own confirmations lengthen a lease.
    match hold.state.plan.options().replicas.filter(|_| hold.session.core.gate.is_none()) {
        // The confirmation renews the lease, and then uses up a part of it.
        Some(replicas) if hold.is_short(replicas.within) => Box::pin(replicated(hold)).await,
        None if hold.is_short(Duration::ZERO) => Box::pin(hold.lengthen(within)).await,
        Some(_) | None => Ok(()),
    }
}
