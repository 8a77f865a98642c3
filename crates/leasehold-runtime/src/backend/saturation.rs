//! Detects that a server has more work than it can do, so that new work can give way (`ops/admission`).
//!
//! Slow replies alone don't show that: the server may have moved away, another application may block it, or this process may be
//! too busy to read. Giving way would cure none of these. But such delays stay the same however much is sent, and a queue grows.
//!
//! So the first of a *streak* of slow replies sets a *level*, and only later replies that are
//! well above that level show a saturation. A timely reply ends the streak.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::clock::{AtomicDuration, AtomicMoment, Moment};
use crate::sync::Mutex;

/// A reply's *delay* is the time that it takes beyond one and a half times the shortest round trip. With more than this, the
/// reply is slow.
const MAX_TIMELY_DELAY: Duration = Duration::from_millis(50);

/// A shorter delay shows no saturation.
const MIN_SATURATED_DELAY: Duration = Duration::from_millis(400);

/// A longer delay always shows a saturation, because calls are about to time out.
const MAX_UNSATURATED_DELAY: Duration = Duration::from_millis(1400);

/// After a saturation, no reply counts as steady for this long. Otherwise a fleet would overshoot in each new streak.
const CAUTION_TIME: Duration = Duration::from_secs(10);

/// A saturation lasts until giving way has shortened the delay to this, to a third of the longest, or to the level.
const MAX_RELIEVED_DELAY: Duration = Duration::from_millis(200);

/// If giving way has not helped within this time, the delay has another cause. The longest delay then becomes the level.
const RELIEF_TIMEOUT: Duration = Duration::from_secs(3);

/// How a reply compares with what its server can do.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Pace {
    #[default]
    Timely,
    /// Slow, but at the level of its streak.
    Steady,
    /// Above that level, or soon after a saturation.
    Late,
    Saturated,
}

/// What one session's calls show about one server. Timely replies usually take no lock.
pub(super) struct SaturationDetector {
    /// The shortest round trip to this incarnation of the server.
    shortest: AtomicDuration,
    /// Zero if there is no streak.
    level: AtomicDuration,
    cautious_until: AtomicMoment,
    /// Whether there is a `saturation`.
    is_saturated: AtomicBool,
    saturation: Mutex<Option<Saturation>>,
}

#[derive(Clone, Copy)]
struct Saturation {
    began: Moment,
    longest: Duration,
}

impl SaturationDetector {
    pub(super) fn new() -> Self {
        Self {
            shortest: AtomicDuration::new(Duration::MAX),
            level: AtomicDuration::new(Duration::ZERO),
            cautious_until: AtomicMoment::new(Moment::FIRST),
            is_saturated: false.into(),
            saturation: Mutex::default(),
        }
    }

    /// Judges a reply that has been [recorded](Self::record).
    pub(super) fn pace(&self, latency: Duration) -> Pace {
        let delay = self.delay(latency);
        if delay <= MAX_TIMELY_DELAY {
            Pace::Timely
        } else if self.is_saturated.load(Ordering::Relaxed) || delay > self.threshold() {
            Pace::Saturated
        } else if delay > self.level.get() * 5 / 4 || !self.cautious_until.get().passed() {
            Pace::Late
        } else {
            Pace::Steady
        }
    }

    /// Judges a reply that has been owed for this long. Alone, it shows no saturation: it may be the first of a streak.
    pub(super) fn next_pace(&self, silence: Duration) -> Pace {
        if self.is_saturated.load(Ordering::Relaxed) {
            return Pace::Saturated;
        }
        match self.pace(silence) {
            Pace::Late | Pace::Saturated => Pace::Late,
            Pace::Timely | Pace::Steady => Pace::Timely,
        }
    }

    /// Another server has taken over the address, and may be much further away.
    pub(super) fn forget(&self) {
        self.shortest.set(Duration::MAX);
    }

    pub(super) fn record(&self, sent: Moment, answered: Moment) {
        let took = answered.since(sent);
        if took < self.shortest.get() {
            self.shortest.set(took);
        }
        let (delay, level) = (self.delay(took), self.level.get());
        if delay <= MAX_TIMELY_DELAY && level.is_zero() {
            return;
        }
        let mut saturation = self.saturation.lock();
        if delay <= MAX_TIMELY_DELAY {
            self.level.set(Duration::ZERO);
        } else if self.level.get().is_zero() {
            self.level.set(delay);
        }
        let new =
            (delay > self.threshold()).then_some(Saturation { began: answered, longest: delay });
        *saturation = saturation.or(new).and_then(|it| self.prolong(it, delay, sent..answered));
        self.is_saturated.store(saturation.is_some(), Ordering::Relaxed);
    }

    /// Returns `None` if the reply to this `call` ends the saturation.
    fn prolong(
        &self,
        saturation: Saturation,
        delay: Duration,
        call: Range<Moment>,
    ) -> Option<Saturation> {
        let Saturation { began, longest } = saturation;
        let at_level = (self.level.get() * 5 / 4).min(MAX_UNSATURATED_DELAY);
        if delay <= MAX_RELIEVED_DELAY.max(longest / 3).max(at_level) {
            return None;
        }
        let longest = longest.max(delay);
        // Only a recent call shows what giving way achieves.
        if call.end.since(began) > RELIEF_TIMEOUT && call.start.since(began) > RELIEF_TIMEOUT / 2 {
            self.level.set(longest);
            self.cautious_until.set(Moment::FIRST);
            return None;
        }
        self.cautious_until.set(call.end.plus(CAUTION_TIME));
        Some(Saturation { began, longest })
    }

    fn delay(&self, latency: Duration) -> Duration {
        if latency <= MAX_TIMELY_DELAY {
            return Duration::ZERO;
        }
        latency.saturating_sub(self.shortest.get() * 3 / 2)
    }

    /// A call takes two round trips if it has to send its script's source.
    fn threshold(&self) -> Duration {
        (self.level.get() * 9 / 4).clamp(MIN_SATURATED_DELAY, MAX_UNSATURATED_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::Pace::{Late, Saturated, Steady, Timely};
    use super::*;

    /// Makes one call after the other, which take these milliseconds.
    fn paces(detector: &SaturationDetector, round_trips: &[u64]) -> Vec<Pace> {
        let mut at = crate::clock::now();
        let call = |took: &u64| {
            let (sent, took) = (at, Duration::from_millis(*took));
            at = at.plus(took);
            detector.record(sent, at);
            detector.pace(took)
        };
        round_trips.iter().map(call).collect()
    }

    #[test]
    fn only_a_growing_delay_shows_a_saturation() {
        loom::model(|| {
            for (round_trips, expected) in [
                (&[1, 100, 200, 450, 200, 1], [Timely, Steady, Late, Saturated, Late, Timely]),
                (&[1, 600, 300, 700, 600, 600], [Timely, Steady, Steady, Steady, Steady, Steady]),
                (&[1, 100, 1, 900, 1, 1500], [Timely, Steady, Timely, Steady, Timely, Saturated]),
            ] {
                assert_eq!(paces(&SaturationDetector::new(), round_trips), expected);
            }
        });
    }

    #[test]
    fn saturation_that_never_eases_becomes_the_level() {
        loom::model(|| {
            let found = paces(&SaturationDetector::new(), &[&[1, 100][..], &[500; 30]].concat());
            assert_eq!(found[2..], [&[Saturated; 7][..], &[Steady; 23]].concat());
        });
    }

    #[test]
    fn new_incarnation_may_be_distant() {
        loom::model(|| {
            let detector = SaturationDetector::new();
            assert_eq!(paces(&detector, &[1, 100, 500]), [Timely, Steady, Saturated]);
            detector.forget();
            assert_eq!(paces(&detector, &[500, 700]), [Timely, Timely]);
        });
    }
}
