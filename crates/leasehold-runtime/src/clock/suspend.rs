//! The time that `Instant` has missed because the machine was suspended.
//!
//! On Linux and on Apple's systems, `Instant` stands still during a suspend, while leases on the server run out. The
//! local clock adds this time to tokio's instead of using another clock, so it still follows tokio's paused time.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Two clocks are never read at the same moment. A smaller step between them is no suspend.
const NOISE: Duration = Duration::from_millis(1);

/// The time missed since the first call. It never decreases.
#[expect(clippy::disallowed_methods, reason = "this is part of the one clock module")]
pub(super) fn missed() -> Duration {
    static FIRST: OnceLock<(Duration, Instant)> = OnceLock::new();
    static MISSED: Missed = Missed(AtomicU64::new(0));
    /// The period of about a millisecond in which the clocks were last compared.
    static COMPARED_IN: AtomicU64 = AtomicU64::new(u64::MAX);
    let Some(uptime) = uptime() else { return Duration::ZERO };
    // Reading the other clock takes time, and a suspend can hide only in a pause that is at least as long.
    let period = uptime.as_secs() << 10 | u64::from(uptime.subsec_nanos() >> 20);
    if COMPARED_IN.load(Ordering::Acquire) == period {
        return MISSED.known();
    }
    let (first_uptime, first) = FIRST.get_or_init(|| (uptime, Instant::now()));
    let missed = MISSED.update(uptime.saturating_sub(*first_uptime), first.elapsed());
    COMPARED_IN.store(period, Ordering::Release);
    missed
}

/// The missed time that is known so far, in microseconds.
struct Missed(AtomicU64);

impl Missed {
    fn known(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }

    /// Compares the time that has `passed` with the part of it in which the machine was `awake`. That one is read
    /// second, so a thread that is interrupted in between finds too little, and never a suspend that did not happen.
    fn update(&self, passed: Duration, awake: Duration) -> Duration {
        let known = self.known();
        let found = passed.saturating_sub(awake);
        if found < known + NOISE {
            return known;
        }
        let found = u64::try_from(found.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.0.fetch_max(found, Ordering::Relaxed).max(found))
    }
}

/// A monotonic clock that goes on during a suspend.
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn uptime() -> Option<Duration> {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(not(target_vendor = "apple"))]
    let clock = ClockId::Boottime;
    #[cfg(target_vendor = "apple")]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().ok()
}

/// Other systems rely on `Instant` alone. On Windows it goes on during a suspend.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn uptime() -> Option<Duration> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspends_count_and_noise_does_not() {
        let missed = Missed(AtomicU64::new(0));
        let update = |passed, awake| {
            missed.update(Duration::from_micros(passed), Duration::from_micros(awake)).as_micros()
        };
        assert_eq!(update(1_000_003, 1_000_000), 0);
        assert_eq!(update(2_000_000, 2_050_000), 0, "the thread was interrupted");
        assert_eq!(update(14_000_000, 3_000_000), 11_000_000);
        assert_eq!(update(15_000_003, 4_000_000), 11_000_000);
        assert_eq!(update(16_000_000, 5_050_000), 11_000_000, "the clock never goes back");
        assert_eq!(update(19_000_000, 6_000_000), 13_000_000);
    }
}
