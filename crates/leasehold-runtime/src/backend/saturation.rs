//! Detects that a server has more work than it can do, so that new work can give way (`ops/admission`).
//!
//! Slow replies alone don't show that: the server may have moved away, another application may block it, or this process may be
//! too busy to read. Giving way would cure none of these. But such delays stay the same however much is sent, and a queue grows.
//!
//! So the first of a *streak* of slow replies sets a *level*, and only later replies that are well above that level show a
//! saturation. A timely reply ends the streak.
//!
//! If giving way then brings relief, the load was the cause, and a time of *caution* begins, in which levels don't count. In a
//! fleet, the sessions with the highest levels would otherwise crowd out the others, until those raise their levels too.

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

/// Up to this delay, a saturation may be the jitter of a network. It then ends with the first reply at the level.
const MAX_JITTER: Duration = Duration::from_secs(1);

/// Otherwise a saturation lasts until giving way has shortened the delay to this.
const MAX_RELIEVED_DELAY: Duration = Duration::from_millis(200);

/// How long a level counts after its streak, and caution lasts. It also follows a backlog that came close to the timeouts.
const MEMORY: Duration = Duration::from_secs(10);

/// If giving way has not helped within this time, and caution has ended, the delay has another cause. The longest recent delay
/// then becomes the level.
const RELIEF_TIMEOUT: Duration = Duration::from_secs(3);

/// How a reply compares with what its server can do.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Pace {
    #[default]
    Timely,
    /// Slow, but at the level of its streak.
    Steady,
    /// Above that level, or in a time of caution.
    Late,
    Saturated,
}

/// What one session's calls show about one server. Timely replies usually take no lock.
pub(super) struct SaturationDetector {
    /// The shortest round trip to this incarnation of the server.
    shortest: AtomicDuration,
    level: AtomicDuration,
    /// [`Moment::NEVER`] during a streak.
    level_expires: AtomicMoment,
    cautious_until: AtomicMoment,
    /// Whether there is a `saturation`.
    is_saturated: AtomicBool,
    saturation: Mutex<Option<Saturation>>,
}

#[derive(Clone, Copy)]
struct Saturation {
    began: Moment,
    longest: Duration,
    /// A call that was sent after the beginning was slow too. So this is more than one stall.
    has_lasted: bool,
}

impl SaturationDetector {
    pub(super) fn new() -> Self {
        Self {
            shortest: AtomicDuration::new(Duration::MAX),
            level: AtomicDuration::new(Duration::ZERO),
            level_expires: AtomicMoment::new(Moment::FIRST),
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
        } else if delay > self.level() * 5 / 4 {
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

    /// Whether the server is saturated, or was a short while ago.
    pub(super) fn is_strained(&self) -> bool {
        self.is_saturated.load(Ordering::Relaxed) || self.is_cautious()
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
        let delay = self.delay(took);
        let is_in_streak = || self.level_expires.get() == Moment::NEVER;
        if delay <= MAX_TIMELY_DELAY && !is_in_streak() {
            return;
        }
        let mut saturation = self.saturation.lock();
        if delay <= MAX_TIMELY_DELAY {
            self.level_expires.set(answered.plus(MEMORY));
        } else if !is_in_streak() {
            self.level.set(delay);
            self.level_expires.set(Moment::NEVER);
        }
        let new = (delay > self.threshold()).then_some(Saturation {
            began: answered,
            longest: delay,
            has_lasted: false,
        });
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
        let Saturation { began, longest, has_lasted } = saturation;
        let is_relieved = delay <= MAX_RELIEVED_DELAY;
        let has_lasted = has_lasted || (call.start >= began && delay > MAX_TIMELY_DELAY);
        let longest = longest.max(delay);
        if has_lasted && (is_relieved || longest > MAX_UNSATURATED_DELAY) {
            self.cautious_until.set(call.end.plus(MEMORY));
        }
        if is_relieved || (longest < MAX_JITTER && delay <= self.level() * 5 / 4) {
            return None;
        }
        // Only a recent call shows what giving way achieves.
        let is_futile =
            call.end.since(began) > RELIEF_TIMEOUT && call.start.since(began) > RELIEF_TIMEOUT / 2;
        if !is_futile {
            return Some(Saturation { began, longest, has_lasted });
        }
        if self.is_cautious() {
            return Some(Saturation { began: call.end, longest: delay, has_lasted });
        }
        self.level.set(longest);
        None
    }

    fn delay(&self, latency: Duration) -> Duration {
        if latency <= MAX_TIMELY_DELAY {
            return Duration::ZERO;
        }
        latency.saturating_sub(self.shortest.get() * 3 / 2)
    }

    fn is_cautious(&self) -> bool {
        !self.cautious_until.get().passed()
    }

    /// The level that counts now, or zero.
    fn level(&self) -> Duration {
        let counts = !self.is_cautious() && !self.level_expires.get().passed();
        if counts { self.level.get() } else { Duration::ZERO }
    }

    /// A call takes two round trips if it has to send its script's source.
    fn threshold(&self) -> Duration {
        (self.level() * 9 / 4).clamp(MIN_SATURATED_DELAY, MAX_UNSATURATED_DELAY)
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
    fn no_level_counts_after_a_relief() {
        loom::model(|| {
            let found = paces(&SaturationDetector::new(), &[1, 100, 500, 500, 1, 600, 450, 100]);
            assert_eq!(found[3..], [Saturated, Timely, Saturated, Saturated, Late]);
            let found = paces(&SaturationDetector::new(), &[1, 100, 500, 1, 600]);
            assert_eq!(found[2..], [Saturated, Timely, Steady], "one stall");
        });
    }

    #[test]
    fn backlog_near_the_timeout_gets_time_to_drain() {
        loom::model(|| {
            let found = paces(&SaturationDetector::new(), &[&[1, 1800][..], &[600; 30]].concat());
            assert_eq!(found[1..], [&[Saturated; 21][..], &[Steady; 10]].concat());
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
