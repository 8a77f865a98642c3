//! A request uses all of its wait: no error that may pass, such as `READONLY` during a failover, ends it early. And it
//! keeps a grant that meets it when the wait is over.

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
    /// Whether this request was handed the lock at or after this time.
    pub(crate) fn was_granted_since(&self, label: &str, at: Instant) -> bool {
        self.state.lock().handed_over.get(label).is_some_and(|granted| *granted >= at)
    }

    /// Checks a request that began at `since`, and was handed the lock after the end of its wait.
    pub(crate) fn grant_met(&self, label: &str, since: Instant, error: Option<&AcquireError>) {
        let excuses = &self.state.lock().excuses;
        self.case(Promise::KeptGrant)
            .excused_if(excuses.calls_hit(label, since) || excuses.forgotten.contains(label))
            // A session that drains hands out no new guard.
            .excused_if(excuses.drained.iter().any(|it| label.starts_with(it)))
            .fails_if(
                matches!(error, Some(AcquireError::TimedOut { .. })),
                format_args!("{label} times out although it was granted the lock"),
            );
    }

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
