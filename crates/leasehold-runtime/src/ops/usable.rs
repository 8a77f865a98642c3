//! The steps between the grant of a lock and its guard.
//!
//! A grant to a waiter usually has only a short *grant lease*, in case the waiter has died. The watchdog extends
//! renewed leases, but a *fixed* lease is never renewed, and gets its full length here. Depending on the options, a
//! grant must also pass the quarantine's check (the *gate*), and reach enough replicas.

use std::sync::Arc;
use std::time::Duration;

use super::durability::{check_not_evicted, minds_evictions};
use super::extend::extend;
use super::hold::{Borrowed, Hold};
use super::quarantine::admit;
use super::replicate_holds::replicated;
use super::wait::{LEAVE_TIMEOUT, Wait};
use crate::error::{AcquireError, BackendError, ExtendError};
use crate::handle::SessionHandle;
use crate::state::HoldState;

/// Checks that a grant is of use: it follows no eviction, passes the gate, has enough of its lease left, and is replicated.
pub(super) async fn check_usable(hold: &Hold, wait: Wait) -> Result<(), AcquireError> {
    if minds_evictions(&hold.session.core, &hold.state.plan.spec) {
        Box::pin(check_not_evicted(hold, wait)).await?;
    }
    lengthen_grant(hold, wait).await?;
    // This step is boxed, because few locks need it and every caller's future would contain it.
    if hold.state.plan.options().replicas.is_some() {
        Box::pin(replicated(hold)).await?;
    }
    // The grant may have waited for this future to be polled.
    hold.check_validity()
}

/// Runs [`check_usable`] for a grant that admission control has not assigned to a waiter yet. Does not take ownership
/// of the grant. `None` if the options need no call, or the grant is no longer held.
pub(super) async fn check_early(
    session: &SessionHandle,
    state: &Arc<HoldState>,
    wait: Wait,
) -> Option<Result<(), AcquireError>> {
    let options = state.plan.options();
    let takes_a_call =
        session.core.has_quarantine() || !options.renewed || options.replicas.is_some();
    if !takes_a_call || !state.is_held() {
        return None;
    }
    Some(check_usable(&Borrowed::new(session, state).0, wait).await)
}

/// Gives a grant the lease that its guard needs. The steps are boxed, because few locks need them.
async fn lengthen_grant(hold: &Hold, wait: Wait) -> Result<(), AcquireError> {
    if hold.session.core.has_quarantine() {
        Box::pin(admit(hold, wait)).await
    } else if hold.is_short(Duration::ZERO) {
        // Nobody renews a fixed lease, so a grant with the short grant lease gets its full length here.
        Box::pin(lengthen(hold, wait.until.left().max(LEAVE_TIMEOUT.saturating_sub(hold.overdue))))
            .await
    } else {
        Ok(())
    }
}

/// Gives the lease of a new hold its full length, waiting up to `within` for the reply. A loss is no error here:
/// check the validity next.
async fn lengthen(hold: &Hold, within: Duration) -> Result<(), AcquireError> {
    let source = tokio::select! {
        biased;
        () = hold.state.ended.cancelled() => return Ok(()),
        extended = extend(&hold.session, &hold.state, hold.lease()) => match extended {
            Ok(()) | Err(ExtendError::Lost(_)) => return Ok(()),
            Err(ExtendError::Config(error)) => return Err(error.into()),
            Err(ExtendError::Unknown { source, .. } | ExtendError::Backend { source, .. }) => source,
        },
        () = tokio::time::sleep(within) => BackendError::timed_out(),
    };
    Err(AcquireError::Backend { name: hold.state.plan.name().clone(), source })
}

/// Gives a fixed lease its full length again, because it counts from when the caller gets the guard. Waits up to
/// `within` for the reply. Replicas that had to acknowledge the grant have to acknowledge this too, within their limit.
pub(crate) async fn restart_lease(hold: &Hold, within: Duration) -> Result<(), AcquireError> {
    // With a quarantine, only its own confirmations lengthen a lease.
    match hold.state.plan.options().replicas.filter(|_| !hold.session.core.has_quarantine()) {
        // This renews the lease, and then the wait for the replicas uses up a part of it.
        Some(replicas) if hold.is_short(replicas.within) => Box::pin(replicated(hold)).await,
        None if hold.is_short(Duration::ZERO) => Box::pin(lengthen(hold, within)).await,
        Some(_) | None => Ok(()),
    }
}
