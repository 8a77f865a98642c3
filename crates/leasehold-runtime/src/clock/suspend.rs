//! Measures the time that `Instant` has missed because the machine was suspended.
//!
//! On Linux and on Apple's systems, `Instant` stands still during a suspend, while leases on the server run out. A
//! guard would then claim a lock that has expired (I2), so `clock::now` adds the missed time to `Instant`, on which
//! tokio's timers run.
//!
//! This module compares `Instant` (the time *awake*) with a system clock that keeps running (the *uptime*). The *gap*
//! between the two starts at a *baseline*, and each suspend widens it. The missed time is the gap minus the baseline.
//!
//! * The missed time never decreases, so the local clock stays monotonic.
//! * A thread that is preempted between reading the two clocks never causes a false suspend.
//! * The baseline only decreases, and no faster than the clocks can drift apart.
//!
//! Timers don't go on during a suspend, so a session that holds or waits reads the clock at least once a second.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The two clocks can't be read at the same instant, so a smaller growth of the gap does not count as a suspend.
const MAX_NOISE_US: i64 = 1000;

/// How fast the two clocks can drift apart, in millionths. On Apple's systems, NTP adjusts only the uptime, by up to
/// 500. Linux adjusts both alike.
const DRIFT_PPM: i64 = if cfg!(target_vendor = "apple") { 500 } else { 0 };

/// The time missed since the first call. It never decreases.
#[expect(clippy::disallowed_methods, reason = "this is part of the one clock module")]
pub(super) fn missed() -> Duration {
    static GAP: OnceLock<Gap<Instant>> = OnceLock::new();
    /// The period of about a millisecond in which the clocks were last compared.
    static COMPARED_IN: AtomicU64 = AtomicU64::new(u64::MAX);
    let Some(uptime) = uptime() else { return Duration::ZERO };
    let gap = GAP.get_or_init(|| Gap::new(Instant::now(), DRIFT_PPM));
    // Comparing costs three clock readings, so it is done once per period. Any suspend that is longer than a period
    // moves the uptime into a new one.
    let period = uptime.as_secs() << 10 | u64::from(uptime.subsec_nanos() >> 20);
    if COMPARED_IN.load(Ordering::Acquire) != period {
        gap.compare();
        COMPARED_IN.store(period, Ordering::Release);
    }
    gap.missed()
}

/// Two clocks in microseconds, of which only `uptime` goes on during a suspend.
trait Clocks {
    fn uptime(&self) -> i64;
    fn awake(&self) -> i64;
}

impl Clocks for Instant {
    fn uptime(&self) -> i64 {
        micros(uptime().unwrap_or_default())
    }

    fn awake(&self) -> i64 {
        micros(self.elapsed())
    }
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

/// How far the uptime is ahead of the time awake, in microseconds. A suspend widens this gap.
struct Gap<C> {
    clocks: C,
    drift_ppm: i64,
    /// The gap as it would be without any suspend.
    baseline: AtomicI64,
    missed: AtomicI64,
    /// The time awake at the latest comparison. The time since then limits how far the baseline may move.
    compared_at: AtomicI64,
}

/// One measurement of the gap. The thread can be preempted between the clocks, so the result is a pair of bounds.
struct Reading {
    lower: i64,
    upper: i64,
    awake: i64,
}

impl Reading {
    fn of(clocks: &impl Clocks) -> Self {
        let before = clocks.uptime();
        let awake = clocks.awake();
        let after = clocks.uptime();
        Self { lower: before - awake, upper: after - awake, awake }
    }
}

impl<C: Clocks> Gap<C> {
    fn new(clocks: C, drift_ppm: i64) -> Self {
        // Measures twice: preemption during a single measurement would inflate the baseline, and hide part of a
        // suspend.
        let first = Reading::of(&clocks);
        let second = Reading::of(&clocks);
        let baseline = first.upper.min(second.upper).into();
        let compared_at = second.awake.into();
        Self { clocks, drift_ppm, baseline, missed: 0.into(), compared_at }
    }

    fn missed(&self) -> Duration {
        Duration::from_micros(self.missed.load(Ordering::Acquire).unsigned_abs())
    }

    /// Measures the gap, and updates the missed time and the baseline.
    ///
    /// Only the lower bound can show a suspend, and only the upper bound can lower the baseline. So preemption never
    /// looks like a suspend, now or later.
    fn compare(&self) {
        // Load these before reading the clocks. Otherwise they could reflect a later measurement of another thread.
        let missed = self.missed.load(Ordering::Acquire);
        let baseline = self.baseline.load(Ordering::Acquire);
        let Reading { lower, upper, awake } = Reading::of(&self.clocks);
        if lower - baseline >= missed + MAX_NOISE_US {
            self.missed.fetch_max(lower - baseline, Ordering::AcqRel);
        }
        // If drift narrows the gap, the baseline has to follow, or part of the next suspend would be hidden. Drift that
        // widens the gap counts as missed time, which is safe: local deadlines only come earlier.
        let elapsed = (awake - self.compared_at.fetch_max(awake, Ordering::AcqRel)).max(0);
        let allowed = (elapsed * self.drift_ppm + 999_999) / 1_000_000;
        self.baseline.fetch_min((upper - missed).max(baseline - allowed), Ordering::AcqRel);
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
    use std::cell::Cell;

    use super::*;

    const SECOND: i64 = 1_000_000;
    const DAY: i64 = 86_400 * SECOND;
    const APPLE: i64 = 500;

    #[derive(Default)]
    struct Machine {
        awake: Cell<i64>,
        /// Suspends, and steps of the uptime.
        added: Cell<i64>,
        /// How much faster the uptime runs.
        ppm: i64,
        /// The thread is paused for a second after this many more readings.
        pause_in: Cell<Option<u8>>,
    }

    impl Machine {
        fn run(&self, time: i64) {
            self.awake.update(|awake| awake + time);
        }

        fn read(&self) -> i64 {
            if self.pause_in.get() == Some(0) {
                self.run(SECOND);
            }
            self.pause_in.update(|left| left?.checked_sub(1));
            self.awake.get()
        }
    }

    impl Clocks for Machine {
        fn uptime(&self) -> i64 {
            let awake = self.read();
            DAY + awake + awake * self.ppm / SECOND + self.added.get()
        }

        fn awake(&self) -> i64 {
            self.read()
        }
    }

    /// The missed time after the machine has run, and then been suspended.
    fn after(gap: &Gap<Machine>, running: i64, suspended: i64) -> i64 {
        gap.clocks.run(running);
        gap.clocks.added.update(|added| added + suspended);
        gap.compare();
        micros(gap.missed())
    }

    #[test]
    fn suspends_count_and_noise_does_not() {
        for drift_ppm in [0, APPLE] {
            let gap = Gap::new(Machine::default(), drift_ppm);
            assert_eq!(after(&gap, SECOND, 3), 0);
            assert_eq!(after(&gap, SECOND, 11 * SECOND - 3), 11 * SECOND);
            assert_eq!(after(&gap, SECOND, 3), 11 * SECOND);
            assert_eq!(after(&gap, SECOND, 2 * SECOND - 3), 13 * SECOND);
            assert_eq!(after(&gap, SECOND, -SECOND), 13 * SECOND, "the clock never goes back");
        }
    }

    #[test]
    fn drift_hides_no_part_of_a_suspend() {
        for (ppm, step) in [(-20, SECOND), (-20, DAY), (-APPLE, SECOND), (-APPLE, 1100)] {
            let gap = Gap::new(Machine { ppm, ..Machine::default() }, APPLE);
            for _ in 0..(DAY / step).min(100_000) {
                assert_eq!(after(&gap, step, 0), 0);
            }
            let missed = after(&gap, 0, 10 * SECOND);
            assert!((missed - 10 * SECOND).abs() < 10, "{missed} µs at {ppm} ppm");
        }
    }

    /// An uptime that falls behind for a moment must not look like a suspend when it recovers.
    #[test]
    fn baseline_moves_no_faster_than_clocks_drift() {
        for drift_ppm in [0, APPLE] {
            let gap = Gap::new(Machine::default(), drift_ppm);
            after(&gap, DAY, 0);
            after(&gap, 10 * SECOND, -SECOND);
            assert_eq!(after(&gap, 0, SECOND), 10 * drift_ppm);
        }
    }

    #[test]
    fn paused_thread_is_no_suspend() {
        for drift_ppm in [0, APPLE] {
            for readings in 0..12 {
                let machine = Machine { pause_in: Some(readings).into(), ..Machine::default() };
                let gap = Gap::new(machine, drift_ppm);
                for _ in 0..3 {
                    assert_eq!(after(&gap, DAY, 0), 0, "after {readings} readings");
                }
                assert_eq!(after(&gap, 0, SECOND), SECOND, "after {readings} readings");
            }
        }
    }
}
