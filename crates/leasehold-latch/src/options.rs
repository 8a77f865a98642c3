//! Options of a latch.

use std::time::Duration;

use leasehold_runtime::ConfigError;

const MS: Duration = Duration::from_millis(1);
const LONGEST: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// How long a latch lives, how long [`wait`](crate::Latch::wait) waits for it, and whether a batch may be empty.
///
/// ```
/// use leasehold_latch::LatchOptions;
/// use std::time::Duration;
///
/// let nightly = LatchOptions::default()
///     .expires_after(Duration::from_secs(6 * 3600))
///     .max_wait(Duration::from_secs(3600));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct LatchOptions {
    expires_after: Duration,
    pub(crate) max_wait: Option<Duration>,
    pub(crate) allows_empty: bool,
}

impl Default for LatchOptions {
    fn default() -> Self {
        Self {
            expires_after: Duration::from_secs(3600),
            max_wait: Some(Duration::from_secs(5)),
            allows_empty: false,
        }
    }
}

impl LatchOptions {
    /// How long the latch lives after the last count or [`keep_alive`](crate::Latch::keep_alive). Default: 1 h. Allowed:
    /// whole milliseconds from 1 ms to 7 days. It has an effect in the process that [arms](crate::Latch::arm) the latch.
    ///
    /// With a short time, waiters soon learn that the workers have died. With a long one, workers can take longer
    /// between two counts, and latecomers still find the latch open.
    pub fn expires_after(mut self, after: Duration) -> Self {
        self.expires_after = after;
        self
    }

    /// How long [`wait`](crate::Latch::wait) waits. Default: 5 s.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.max_wait = Some(wait);
        self
    }

    /// Lets [`wait`](crate::Latch::wait) wait until the latch opens, is reset, or expires.
    pub fn wait_forever(mut self) -> Self {
        self.max_wait = None;
        self
    }

    /// Lets [`arm`](crate::Latch::arm) accept a count of 0, for a batch that may have no jobs. The latch is then open at
    /// once. By default, 0 is an error.
    pub fn allow_empty(mut self) -> Self {
        self.allows_empty = true;
        self
    }

    pub(crate) fn expires_ms(&self) -> u64 {
        u64::try_from(self.expires_after.as_millis()).unwrap_or(u64::MAX)
    }

    /// Redis refuses fractions of a millisecond, and 0 would delete the key.
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let after = self.expires_after;
        if after < MS || after > LONGEST || !after.subsec_nanos().is_multiple_of(1_000_000) {
            let expected = "whole milliseconds from 1 ms to 7 days";
            return Err(ConfigError::new("expires_after", expected, format!("{after:?}")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latch_lives_for_whole_milliseconds_up_to_7_days() {
        for valid in [MS, Duration::from_millis(1500), LONGEST] {
            assert!(LatchOptions::default().expires_after(valid).validate().is_ok(), "{valid:?}");
        }
        let bad =
            [Duration::ZERO, Duration::from_micros(1500), LONGEST + MS, Duration::from_nanos(1)];
        for bad in bad.into_iter().chain([Duration::MAX]) {
            assert!(LatchOptions::default().expires_after(bad).validate().is_err(), "{bad:?}");
        }
    }
}
