//! Options of a latch.

use std::time::Duration;

use leasehold_runtime::ConfigError;
#[cfg(feature = "serde")]
use leasehold_runtime::serde_formats;

const MS: Duration = Duration::from_millis(1);
const MAX_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// How long a latch lives, how long [`wait`](crate::Latch::wait) waits for it, and whether a batch may be empty.
///
/// ```
/// use leasehold::LatchOptions;
/// use std::time::Duration;
///
/// let nightly = LatchOptions::default()
///     .expires_after(Duration::from_secs(6 * 3600))
///     .max_wait(Duration::from_secs(3600));
/// ```
///
/// With the feature `serde`, the fields are `expires_after`, `max_wait` and `allow_empty`. Durations are texts such as
/// `30s`, and `max_wait` may be `forever`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use]
pub struct LatchOptions {
    #[cfg_attr(feature = "serde", serde(with = "serde_formats::duration"))]
    expires_after: Duration,
    #[cfg_attr(feature = "serde", serde(with = "serde_formats::wait"))]
    pub(crate) max_wait: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(rename = "allow_empty"))]
    pub(crate) allows_empty: bool,
}

impl Default for LatchOptions {
    fn default() -> Self {
        Self {
            expires_after: Duration::from_hours(1),
            max_wait: Some(Duration::from_secs(5)),
            allows_empty: false,
        }
    }
}

impl LatchOptions {
    /// How long the latch lives after the last count or [`keep_alive`](crate::Latch::keep_alive). Default: 1 h. Allowed:
    /// 1 ms to 7 days, rounded up to whole milliseconds. It has an effect in the process that
    /// [arms](crate::Latch::arm) the latch.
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
        u64::try_from(self.expires_after.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
    }

    /// An expiry of 0 would delete the key.
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let after = self.expires_after;
        if after < MS || after > MAX_LIFETIME {
            return Err(ConfigError::new("expires_after", "1 ms to 7 days", format!("{after:?}")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latch_lives_for_1_ms_to_7_days() {
        assert_eq!(LatchOptions::default().expires_after(MS * 3 / 2).expires_ms(), 2);
        for valid in [MS, Duration::from_micros(1500), MAX_LIFETIME] {
            assert!(LatchOptions::default().expires_after(valid).validate().is_ok(), "{valid:?}");
        }
        let bad = [
            Duration::ZERO,
            Duration::from_micros(999),
            MAX_LIFETIME + MS,
            Duration::from_nanos(1),
        ];
        for bad in bad.into_iter().chain([Duration::MAX]) {
            assert!(LatchOptions::default().expires_after(bad).validate().is_err(), "{bad:?}");
        }
    }
}
