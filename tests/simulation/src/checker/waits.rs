//! A request uses all of its wait: no error that may pass, such as `READONLY` during a failover, ends it early.

use std::time::Duration;

use leasehold_runtime::AcquireError;

use super::Checker;

/// Timers count whole milliseconds.
const PRECISION: Duration = Duration::from_millis(1);

impl Checker {
    /// Checks a request that has failed with `left` of its wait unused.
    pub(crate) fn wait_ended(&self, label: &str, left: Duration, error: &AcquireError) {
        let gave_up = matches!(error, AcquireError::Backend { .. } | AcquireError::TimedOut { .. });
        if gave_up && left > PRECISION {
            self.fail(format_args!("{label} gives up {left:?} too early: {error}"));
        }
    }
}
