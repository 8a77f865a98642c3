//! A request uses all of its wait: no error that may pass, such as `READONLY` during a failover, ends it early.

use std::time::Duration;

use leasehold_runtime::{AcquireError, BackendErrorKind};
use tokio::time::Instant;

use super::Checker;
use crate::promises::Promise;

/// Timers count whole milliseconds.
const PRECISION: Duration = Duration::from_millis(1);

/// The longest wait of a request.
const LONGEST_WAIT: Duration = Duration::from_secs(20);

impl Checker {
    /// Checks a request that has failed with `left` of its wait unused.
    pub(crate) fn wait_ended(&self, label: &str, left: Duration, error: &AcquireError) {
        let gave_up = if let AcquireError::Backend { source, .. } = error {
            // A full server needs an operator, so its refusal is final.
            source.kind() != BackendErrorKind::OutOfMemory
        } else {
            matches!(error, AcquireError::TimedOut { .. } | AcquireError::Quarantined { .. })
        };
        // A suspend counts towards the wait.
        let suspended = self.suspended_since(Instant::now() + left - LONGEST_WAIT);
        if gave_up {
            self.case(Promise::WholeWait).fails_if(
                left > suspended + PRECISION,
                format_args!("{label} gives up {left:?} too early: {error}"),
            );
        }
    }
}
