//! Makes the worker's calls share their writes to a loaded server with TLS, as Nagle's algorithm does for TCP.
//!
//! Each write becomes a TLS record, and Redis reads only one record of a connection in each turn of its event loop. Under load,
//! turns are rarer than releases, renewals and checks. So those would fall behind until they time out, while acquires stay quick
//! enough on their own connection. Without TLS, Redis reads all that has arrived.
//!
//! The load has to be known as the cause. At a distant server, the wait would double the round trip, and so pass for a saturation.
//!
//! The worker has one thread, so calls that go on together are written together, and keep their order.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use super::health::ServerHealth;
use super::saturation::Pace;

/// No call waits longer, so that renewals stay in time.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// Holds the calls of one connection back until the earlier ones are answered.
#[derive(Default)]
pub(super) struct Cork {
    unanswered: AtomicUsize,
    removed: Notify,
}

/// Counts a call as unanswered until it is dropped.
pub(super) struct Unanswered<'a>(&'a Cork);

impl Cork {
    /// Resolves when a call may be sent.
    pub(super) async fn pass(&self, server: &ServerHealth) -> Unanswered<'_> {
        if self.unanswered.load(Relaxed) > 0
            && server.is_loaded()
            && matches!(server.pace(server.recent_round_trip()), Pace::Late | Pace::Saturated)
            && Box::pin(timeout(MAX_WAIT, self.removed.notified())).await.is_err()
        {
            self.removed.notify_waiters();
        }
        self.unanswered.fetch_add(1, Relaxed);
        Unanswered(self)
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if self.0.unanswered.fetch_sub(1, Relaxed) == 1 {
            self.0.removed.notify_waiters();
        }
    }
}
