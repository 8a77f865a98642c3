//! The heartbeat: repeats the greeting of a master, so that a holder finds a new one within its grace (I30).
//!
//! Otherwise a connection that has died in silence would hide the change until the next renewal. So would one that stays
//! open while its server is demoted. The heartbeat also keeps the marker from expiring.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::Address;
use crate::clock::{Moment, now, sleep_until};
use crate::error::BackendErrorKind;
use crate::handle::Core;

/// The interval for a session with a hold at the master, and the least time that it gives the reply. After a timeout, the next
/// greeting gets a new connection.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// A slow or distant server gets this many times as long as before, so that it isn't asked for a new connection each time.
const TIMEOUT_FACTOR: u32 = 4;

const INTERVAL_WITHOUT_HOLDS: Duration = Duration::from_secs(15);

/// Runs until it is aborted, unless the session has no grace.
pub(super) async fn keep(core: Arc<Core>, server: Address) {
    let health = core.topology.health(&server);
    let (mut tried, mut took) = (Moment::FIRST, Duration::ZERO);
    while core.topology.shards.have_grace() {
        let last = health.incarnation.last_greeted().max(tried);
        let has_hold = || core.acquisitions.has_hold(|key| core.topology.master_of(key) == server);
        if last != Moment::FIRST && !last.plus(INTERVAL).passed() {
            sleep_until(last.plus(INTERVAL)).await;
        } else if last == Moment::FIRST || last.plus(INTERVAL_WITHOUT_HOLDS).passed() || has_hold()
        {
            tried = now();
            let expected = health.incarnation.round_trip().max(took) * TIMEOUT_FACTOR;
            let within = expected.min(core.settings.timeouts.response).max(INTERVAL);
            let greeted = core.background.greet(&server, within).await;
            took = now().since(tried);
            if greeted.is_err_and(|failure| failure.error.kind() == BackendErrorKind::ReadOnly) {
                core.inboxes.doubted.notify_waiters(); // Grants are published elsewhere.
            }
        } else {
            sleep_until(now().plus(INTERVAL)).await;
        }
    }
}
