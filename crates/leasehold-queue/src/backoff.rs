//! Exponential backoff with jitter.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Backoff {
    pub(crate) first: Duration,
    pub(crate) max: Duration,
}

impl Backoff {
    /// For calls that Redis has refused or not answered.
    pub(crate) const OF_CALLS: Self =
        Self { first: Duration::from_millis(100), max: Duration::from_secs(5) };

    /// The delay after a failure that follows `earlier` others. Up to a quarter is taken off at random.
    pub(crate) fn delay(self, earlier: u32) -> Duration {
        let full = self.first.saturating_mul(2_u32.saturating_pow(earlier)).min(self.max);
        let [random, ..] = RandomState::new().hash_one(earlier).to_le_bytes();
        full - full / 4 * u32::from(random) / 255
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_its_cap() {
        for (earlier, full_ms) in [(0, 100), (1, 200), (5, 3200), (6, 5000), (u32::MAX, 5000)] {
            let delay_ms = Backoff::OF_CALLS.delay(earlier).as_millis();
            assert!((full_ms * 3 / 4..=full_ms).contains(&delay_ms), "{earlier}: {delay_ms}");
        }
    }
}
