//! While the server of a lock and the way to it are healthy, calls succeed and holds last, whatever happens to other
//! servers and other tasks.

use leasehold_runtime::{AcquireError, BackendErrorKind, ReleaseError};
use tokio::time::Instant;

use super::Checker;

impl Checker {
    /// Whether no fault has affected the server of the lock, the way to it or a client since this time.
    pub(crate) fn is_healthy_since(&self, since: Instant) -> bool {
        self.state.lock().excuses.unhealthy_until <= since
    }

    /// Checks a request that began at `since` and has failed.
    pub(crate) fn acquire_failed(&self, label: &str, since: Instant, error: &AcquireError) {
        let AcquireError::Backend { source, .. } = error else { return };
        let is_refused = source.kind() == BackendErrorKind::NoPermission;
        let is_excused = is_refused && self.state.lock().excuses.lacks_right;
        if !is_excused && self.is_healthy_since(since) {
            self.fail(format_args!("{label} fails on a healthy server: {error}"));
        }
    }

    /// Checks a renewed hold that was requested at `since` and is lost.
    pub(crate) fn hold_lost(&self, label: &str, since: Instant) {
        let is_excused = self.state.lock().excuses.forgotten.contains(label);
        if !is_excused && self.is_healthy_since(since) {
            self.fail(format_args!("{label} loses its hold on a healthy server"));
        }
    }

    /// Checks a release that began at `since` and has failed.
    pub(super) fn release_failed(&self, label: &str, since: Instant, error: &ReleaseError) {
        if !matches!(error, ReleaseError::Lost(_)) && self.is_healthy_since(since) {
            self.fail(format_args!("the release of {label} fails on a healthy server: {error}"));
        }
    }
}
