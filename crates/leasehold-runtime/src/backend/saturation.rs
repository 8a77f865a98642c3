//! Detects that a server has more work than it can do, so that new work can give way (`ops/admission`).
//!
//! Slow replies alone don't show that: the server may have moved away, another application may block it, or this process may be
//! too busy to read. Giving way would cure none of these. So the worker asks the server for the [`DelayCause`] (`worker/load.rs`).
//!
//! That takes two slow round trips, and not every server can tell. Until the cause is known, only a delay that grows counts: the
//! first of a *streak* of slow replies sets a *level*, and later ones have to be well above it. That alone is not stable in a
//! fleet, where the sessions with the highest levels crowd out the others, until those raise their levels too.
//!
//! Another cause *excuses* the delays that were seen until it was found, and no longer ones. A load that comes on top doesn't end
//! that excuse: giving way could not remove the other cause's part of the delay.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::clock::{AtomicDuration, AtomicMoment, Moment};
use crate::sync::Mutex;

/// A reply's *delay* is the time that it takes beyond one and a half times the shortest round trip. With more than this, the
/// reply is slow.
const MAX_TIMELY_DELAY: Duration = Duration::from_millis(50);

/// A shorter delay shows no saturation.
pub(super) const MIN_SATURATED_DELAY: Duration = Duration::from_millis(400);

/// A longer delay of unknown cause always shows a saturation, because calls are about to time out.
pub(super) const MAX_UNSATURATED_DELAY: Duration = Duration::from_millis(1400);

/// A saturation lasts until giving way has shortened the delay to this, or to the level.
pub(super) const MAX_RELIEVED_DELAY: Duration = Duration::from_millis(200);

/// A longer delay is worth asking for its cause.
pub(super) const MAX_UNEXPLAINED_DELAY: Duration = Duration::from_millis(100);

/// A session with fewer such replies has too little to hold back.
const SLOW_REPLIES_PER_QUESTION: u64 = 8;

/// How long a cause counts, a level after its streak, and a saturation without further replies.
const MEMORY: Duration = Duration::from_secs(10);

/// After this long with only timely replies, another cause has ended. Its excuse would leave the next overload unprotected.
const CALM_TIME: Duration = Duration::from_secs(2);

/// An excuse covers no longer delay at a loaded server, whose backlog could otherwise grow until calls time out.
pub(crate) const MAX_HARMLESS_DELAY: Duration = Duration::from_secs(1);

/// If the cause is unknown and giving way has not helped within this time, the longest delay becomes the level.
const RELIEF_TIMEOUT: Duration = Duration::from_secs(3);

/// A loaded server has a *standing queue* if no reply has been timely for this long. Another application's scripts can pass for a
/// load, but leave gaps.
const MIN_STANDING_TIME: Duration = Duration::from_millis(750);

/// Why replies are slow.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum DelayCause {
    /// The server is busy with the scripts of leasehold. No level counts then.
    Load,
    /// Such scripts fill its time, but it answers another connection quickly. A busy runtime beside another application's
    /// scripts looks the same, so only calls that would be refused anyway back off.
    Busy,
    /// The server had time to spare, or spent it on something else. That excuses the recent delays.
    Other,
}

/// How a reply compares with what its server can do.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Pace {
    #[default]
    Timely,
    /// Slow, but not more so than another cause explains.
    Excused,
    /// Slow, but at the level of its streak.
    Steady,
    /// Above that level, or slow for the load.
    Late,
    Saturated,
}

/// What one session's calls show about one server. Timely replies usually take no lock.
pub(super) struct SaturationDetector {
    /// The shortest round trip to this incarnation of the server.
    pub(super) shortest: AtomicDuration,
    level: AtomicDuration,
    /// [`Moment::NEVER`] during a streak.
    level_expires: AtomicMoment,
    /// When the streak becomes a standing queue. [`Moment::NEVER`] outside of one.
    stands_from: AtomicMoment,
    /// Until when each [`DelayCause`] counts.
    loaded_until: AtomicMoment,
    busy_until: AtomicMoment,
    excused_until: AtomicMoment,
    /// The delay that another cause explains.
    excuse: AtomicDuration,
    /// The longest recent delay since the latest finding.
    unexplained: AtomicDuration,
    /// In the future while there is a `saturation`.
    saturated_until: AtomicMoment,
    saturation: Mutex<Option<Saturation>>,
    /// How many replies had a delay above [`MAX_UNEXPLAINED_DELAY`].
    slow_replies: AtomicU64,
    pub(super) needs_cause: Notify,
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
            level_expires: AtomicMoment::new(Moment::FIRST),
            stands_from: AtomicMoment::new(Moment::NEVER),
            loaded_until: AtomicMoment::new(Moment::FIRST),
            busy_until: AtomicMoment::new(Moment::FIRST),
            excused_until: AtomicMoment::new(Moment::FIRST),
            excuse: AtomicDuration::new(Duration::ZERO),
            unexplained: AtomicDuration::new(Duration::ZERO),
            saturated_until: AtomicMoment::new(Moment::FIRST),
            saturation: Mutex::default(),
            slow_replies: AtomicU64::new(0),
            needs_cause: Notify::new(),
        }
    }

    /// Judges a reply that has been [recorded](Self::record).
    pub(super) fn pace(&self, latency: Duration) -> Pace {
        let delay = self.delay(latency);
        if delay <= MAX_TIMELY_DELAY {
            Pace::Timely
        } else if self.is_excused(delay) {
            Pace::Excused
        } else if is_ahead(&self.saturated_until) || delay > self.threshold() {
            Pace::Saturated
        } else if delay > self.level() * 5 / 4 {
            Pace::Late
        } else {
            Pace::Steady
        }
    }

    /// Judges a reply that has been owed for this long. Alone, it shows no saturation: it may be the first of a streak.
    pub(super) fn next_pace(&self, silence: Duration) -> Pace {
        if is_ahead(&self.saturated_until) {
            return Pace::Saturated;
        }
        match self.pace(silence) {
            Pace::Late | Pace::Saturated => Pace::Late,
            Pace::Timely | Pace::Excused | Pace::Steady => Pace::Timely,
        }
    }

    /// Whether the server is saturated, or was slow for its load a short while ago.
    pub(super) fn is_strained(&self) -> bool {
        is_ahead(&self.saturated_until) || self.is_loaded()
    }

    /// Whether the cause of delays is known to be [`DelayCause::Load`].
    pub(super) fn is_loaded(&self) -> bool {
        is_ahead(&self.loaded_until)
    }

    /// The same, or [`DelayCause::Busy`].
    pub(super) fn is_busy(&self) -> bool {
        self.is_loaded() || is_ahead(&self.busy_until)
    }

    /// See [`MIN_STANDING_TIME`].
    pub(super) fn has_standing_queue(&self) -> bool {
        self.is_loaded() && self.stands_from.get().passed()
    }

    /// Another server has taken over the address, and may be much further away.
    pub(super) fn forget(&self) {
        self.shortest.set(Duration::MAX);
    }

    pub(super) fn explain(&self, cause: DelayCause, at: Moment) {
        let mut saturation = self.saturation.lock();
        let until = |it| if cause == it { at.plus(MEMORY) } else { Moment::FIRST };
        if cause != DelayCause::Busy {
            self.loaded_until.set(until(DelayCause::Load));
        }
        self.busy_until.set(until(DelayCause::Busy));
        if cause == DelayCause::Other {
            // The longest delays may be rarer than findings.
            self.excuse.set(self.unexplained.get().max(self.excuse() * 7 / 8));
            self.excused_until.set(at.plus(MEMORY));
            *saturation = None;
            self.saturated_until.set(Moment::FIRST);
        }
        self.unexplained.set(Duration::ZERO);
    }

    pub(super) fn record(&self, sent: Moment, answered: Moment) {
        let took = answered.since(sent);
        if took < self.shortest.get() {
            self.shortest.set(took);
        }
        let delay = self.delay(took);
        let is_in_streak = || self.level_expires.get() == Moment::NEVER;
        if delay <= MAX_TIMELY_DELAY && !is_in_streak() {
            let is_calm = || answered.plus(MEMORY - CALM_TIME) >= self.level_expires.get();
            if self.excused_until.get() != Moment::FIRST && is_calm() {
                self.excused_until.set(Moment::FIRST);
            }
            return;
        }
        if delay > MAX_UNEXPLAINED_DELAY
            && (self.slow_replies.fetch_add(1, Ordering::Relaxed) + 1)
                .is_multiple_of(SLOW_REPLIES_PER_QUESTION)
        {
            self.needs_cause.notify_one();
        }
        let mut saturation = self.saturation.lock();
        let is_recent = answered < self.level_expires.get();
        self.unexplained.set(if is_recent { self.unexplained.get().max(delay) } else { delay });
        if delay <= MAX_TIMELY_DELAY {
            self.level_expires.set(answered.plus(MEMORY));
            self.stands_from.set(Moment::NEVER);
        } else if !is_in_streak() {
            self.level.set(delay);
            self.level_expires.set(Moment::NEVER);
            self.stands_from.set(answered.plus(MIN_STANDING_TIME));
        }
        let begins = delay > self.threshold() && !self.is_excused(delay);
        let new = begins.then_some(Saturation { began: answered, longest: delay });
        *saturation = saturation.or(new).and_then(|it| self.prolong(it, delay, sent..answered));
        self.saturated_until.set(saturation.map_or(Moment::FIRST, |_| answered.plus(MEMORY)));
    }

    /// Returns `None` if the reply to this `call` ends the saturation.
    fn prolong(
        &self,
        saturation: Saturation,
        delay: Duration,
        call: Range<Moment>,
    ) -> Option<Saturation> {
        let Saturation { began, longest } = saturation;
        let at_level = (self.level() * 5 / 4).min(MAX_UNSATURATED_DELAY);
        if delay <= MAX_RELIEVED_DELAY.max(at_level) || self.is_excused(delay) {
            return None;
        }
        let longest = longest.max(delay);
        // Only a recent call shows what giving way achieves.
        let is_futile =
            call.end.since(began) > RELIEF_TIMEOUT && call.start.since(began) > RELIEF_TIMEOUT / 2;
        if is_futile && !self.is_loaded() {
            self.level.set(longest);
            return None;
        }
        Some(Saturation { began, longest })
    }

    pub(super) fn delay(&self, latency: Duration) -> Duration {
        if latency <= MAX_TIMELY_DELAY {
            return Duration::ZERO;
        }
        latency.saturating_sub(self.shortest.get() * 3 / 2)
    }

    /// The excuse that counts now, or zero.
    pub(super) fn excuse(&self) -> Duration {
        if is_ahead(&self.excused_until) { self.excuse.get() } else { Duration::ZERO }
    }

    fn is_excused(&self, delay: Duration) -> bool {
        delay <= self.excuse() * 5 / 4 && (delay <= MAX_HARMLESS_DELAY || !self.is_loaded())
    }

    /// The level that counts now, or zero.
    fn level(&self) -> Duration {
        if self.is_loaded() {
            return Duration::ZERO;
        }
        let counts = is_ahead(&self.level_expires);
        self.excuse().max(if counts { self.level.get() } else { Duration::ZERO })
    }

    /// A call takes two round trips if it has to send its script's source.
    fn threshold(&self) -> Duration {
        (self.level() * 9 / 4).clamp(MIN_SATURATED_DELAY, MAX_UNSATURATED_DELAY)
    }
}

/// Usually doesn't read the clock.
fn is_ahead(end: &AtomicMoment) -> bool {
    let end = end.get();
    end != Moment::FIRST && !end.passed()
}

#[cfg(test)]
mod tests {
    use super::Pace::{Excused, Late, Saturated, Steady, Timely};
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
    fn known_cause_decides() {
        loom::model(|| {
            let detector = SaturationDetector::new();
            detector.explain(DelayCause::Load, crate::clock::now());
            let found = paces(&detector, &[&[1, 100, 1][..], &[600; 10]].concat());
            assert_eq!(found, [&[Timely, Late, Timely][..], &[Saturated; 10]].concat());
            detector.explain(DelayCause::Other, crate::clock::now());
            assert_eq!(paces(&detector, &[1, 100, 700]), [Timely, Excused, Excused]);
            assert!(!detector.is_strained());
        });
    }

    /// A detector that has seen this delay, and then found another cause for it.
    fn with_excuse(delay_ms: u64) -> SaturationDetector {
        let detector = SaturationDetector::new();
        paces(&detector, &[1, 100, delay_ms]);
        detector.explain(DelayCause::Other, crate::clock::now());
        detector
    }

    #[test]
    fn excuse_covers_only_the_delays_before_it() {
        loom::model(|| {
            let detector = with_excuse(400);
            assert_eq!(paces(&detector, &[480, 700, 1000]), [Excused, Late, Saturated]);
            detector.explain(DelayCause::Other, crate::clock::now());
            assert_eq!(paces(&detector, &[1200]), [Excused]);
            assert_eq!(paces(&with_excuse(1900), &[1900]), [Excused]);
        });
    }

    #[test]
    fn load_leaves_an_excuse_for_harmless_delays() {
        loom::model(|| {
            for (excuse, longer) in [(400, 600), (1900, 1100)] {
                let detector = with_excuse(excuse);
                detector.explain(DelayCause::Load, crate::clock::now());
                assert_eq!(paces(&detector, &[450, longer, 450]), [Excused, Saturated, Excused]);
                assert_eq!(detector.next_pace(Duration::ZERO), Timely);
            }
        });
    }

    #[test]
    fn calm_ends_an_excuse() {
        loom::model(|| {
            for (timely_replies, expected) in [(30, Excused), (50, Steady)] {
                let detector = SaturationDetector::new();
                paces(&detector, &[1, 500]);
                detector.explain(DelayCause::Other, crate::clock::now());
                let found = paces(&detector, &[vec![50; timely_replies], vec![500]].concat());
                assert_eq!(found.last(), Some(&expected));
            }
        });
    }

    #[test]
    fn busy_server_leaves_a_steady_delay_steady() {
        loom::model(|| {
            let detector = SaturationDetector::new();
            detector.explain(DelayCause::Busy, crate::clock::now());
            assert_eq!(paces(&detector, &[1, 450, 450]), [Timely, Steady, Steady]);
            assert!(detector.is_busy() && !detector.is_strained());
            detector.explain(DelayCause::Other, crate::clock::now());
            assert!(!detector.is_busy());
        });
    }

    #[test]
    fn queue_stands_only_while_no_reply_is_timely() {
        loom::model(|| {
            let (detector, now) = (SaturationDetector::new(), crate::clock::now());
            paces(&detector, &[1, 200]);
            detector.explain(DelayCause::Load, now);
            assert!(!detector.has_standing_queue());
            detector.stands_from.set(now);
            paces(&detector, &[200]);
            assert!(detector.has_standing_queue());
            paces(&detector, &[1, 200]);
            assert!(!detector.has_standing_queue());
        });
    }

    #[test]
    fn cause_is_forgotten() {
        loom::model(|| {
            let (detector, now) = (SaturationDetector::new(), crate::clock::now());
            detector.explain(DelayCause::Load, now);
            assert!(detector.is_strained());
            assert_eq!(detector.loaded_until.get(), now.plus(MEMORY));
            detector.loaded_until.set(now);
            assert!(!detector.is_strained());
            detector.explain(DelayCause::Other, now);
            assert_eq!(detector.excused_until.get(), now.plus(MEMORY));
            detector.excused_until.set(now);
            assert_eq!(paces(&detector, &[1, 100, 450]), [Timely, Steady, Saturated]);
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
