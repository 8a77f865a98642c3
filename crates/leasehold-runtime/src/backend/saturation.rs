//! Detects that a server has more work than it can do, so that new work can give way (`ops/admission`).
//!
//! The signal is how much longer a call takes than the *baseline*, the shortest round trip to this incarnation of the server.
//! The threshold is far above what noise, a busy runtime or another application's slow scripts usually add.
//!
//! A server that has moved away is slow too, but giving way doesn't make that one any faster. So the baseline starts afresh if
//! the shortest of a streak of slow replies keeps recurring, or if all have shown a saturation for [`MAX_SATURATION`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::clock::{AtomicDuration, Moment};
use crate::sync::Mutex;

/// A reply is late if it takes this much longer than one and a half times the baseline.
const LATE: Duration = Duration::from_millis(50);

/// With this much, it shows a saturation. A queue can still grow severalfold before calls time out.
const SATURATED: Duration = Duration::from_millis(400);

/// Fewer round trips may be equal by chance.
const MIN_STEADY_REPLIES: u32 = 6;

/// The queue of a fleet that gives way drains much sooner.
const MAX_SATURATION: Duration = Duration::from_secs(10);

/// How a reply compares with what its server can do.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Pace {
    #[default]
    Timely,
    Late,
    Saturated,
}

/// What one session's calls show about one server. Timely replies take no lock.
pub(super) struct SaturationDetector {
    baseline: AtomicDuration,
    is_saturated: AtomicBool,
    has_streak: AtomicBool,
    streak: Mutex<Option<Streak>>,
}

/// The latest replies, none of which was timely.
struct Streak {
    began: Moment,
    shortest: Duration,
    /// How many of them were about as short. Others may have needed a new connection, or a script's source.
    steady_replies: u32,
}

impl SaturationDetector {
    pub(super) fn new() -> Self {
        let baseline = AtomicDuration::new(Duration::MAX);
        Self {
            baseline,
            is_saturated: false.into(),
            has_streak: false.into(),
            streak: Mutex::default(),
        }
    }

    fn baseline(&self) -> Duration {
        self.baseline.get()
    }

    /// Whether the latest reply has shown a saturation.
    pub(super) fn is_saturated(&self) -> bool {
        self.is_saturated.load(Ordering::Relaxed)
    }

    pub(super) fn pace(&self, latency: Duration) -> Pace {
        if latency <= LATE {
            return Pace::Timely;
        }
        match latency.saturating_sub(self.baseline() * 3 / 2) {
            delay if delay <= LATE => Pace::Timely,
            delay if delay <= SATURATED => Pace::Late,
            _ => Pace::Saturated,
        }
    }

    /// Another server has taken over the address, and may be much further away.
    pub(super) fn forget(&self) {
        self.baseline.set(Duration::MAX);
    }

    pub(super) fn record(&self, sent: Moment, answered: Moment) {
        let took = answered.since(sent);
        if took < self.baseline() {
            self.baseline.set(took);
        }
        let is_slow = self.pace(took) != Pace::Timely;
        if !is_slow && !self.has_streak.load(Ordering::Relaxed) {
            return;
        }
        let mut streak = self.streak.lock();
        let first = Streak { began: answered, shortest: took, steady_replies: 0 };
        *streak = is_slow.then(|| streak.take().unwrap_or(first).with(took));
        if let Some(streak) = streak.take_if(|it| self.shows_distance(it, sent, took)) {
            self.baseline.set(streak.shortest);
        }
        self.has_streak.store(streak.is_some(), Ordering::Relaxed);
        self.is_saturated.store(self.pace(took) == Pace::Saturated, Ordering::Relaxed);
    }

    /// Judges by the latest call. It shows what giving way achieves only if it was `sent` well after the streak began.
    fn shows_distance(&self, streak: &Streak, sent: Moment, took: Duration) -> bool {
        let lasted = sent.since(streak.began);
        let is_steady =
            streak.steady_replies >= MIN_STEADY_REPLIES && is_about(took, streak.shortest);
        (is_steady && lasted >= streak.shortest / 2)
            || (lasted >= MAX_SATURATION && self.pace(streak.shortest) == Pace::Saturated)
    }
}

impl Streak {
    fn with(self, took: Duration) -> Self {
        let steady_replies = match (is_about(took, self.shortest), took < self.shortest) {
            (true, _) => self.steady_replies + 1,
            (false, true) => 1,
            (false, false) => self.steady_replies,
        };
        Self { shortest: self.shortest.min(took), steady_replies, ..self }
    }
}

fn is_about(one: Duration, other: Duration) -> bool {
    one.abs_diff(other) <= other / 32
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Records a reply every 100 ms after a quick one. Returns after which of them the server counts as saturated.
    fn verdicts(
        detector: &SaturationDetector,
        round_trips: impl Iterator<Item = u64>,
    ) -> Vec<bool> {
        let start = Moment::FIRST.plus(ms(10_000));
        detector.record(start, start.plus(ms(1)));
        let record = |(number, took)| {
            let answered = start.plus(ms(100) * number);
            detector.record(answered.minus(ms(took)), answered);
            detector.is_saturated()
        };
        (10..).zip(round_trips).map(record).collect()
    }

    #[test]
    fn saturation_lasts_while_replies_are_very_late() {
        loom::model(|| {
            let found = verdicts(&SaturationDetector::new(), [60, 300, 450, 900, 300].into_iter());
            assert_eq!(found, [false, false, true, true, false]);
        });
    }

    #[test]
    fn steady_round_trip_becomes_the_baseline() {
        loom::model(|| {
            let detector = SaturationDetector::new();
            let found = verdicts(&detector, (0..20).map(|number| 600 + number));
            assert_eq!(found.iter().filter(|it| **it).count(), 10);
            assert_eq!((detector.baseline(), detector.pace(ms(900))), (ms(600), Pace::Timely));
        });
    }

    #[test]
    fn saturation_counts_for_ten_seconds_at_most() {
        loom::model(|| {
            let found =
                verdicts(&SaturationDetector::new(), (0..200).map(|it| 500 + it.min(1) * 200));
            assert_eq!(found.iter().position(|it| !it), Some(107));
            assert!(!found[107..].contains(&true));
        });
    }

    /// The round trips of a growing queue pass the threshold, and stay just above it.
    #[test]
    fn steady_queue_is_no_distance() {
        loom::model(|| {
            let found =
                verdicts(&SaturationDetector::new(), (1..200).map(|it| (it * 100).min(450)));
            assert!(!found[4..].contains(&false));
        });
    }

    #[test]
    fn new_incarnation_may_be_distant() {
        loom::model(|| {
            let detector = SaturationDetector::new();
            assert_eq!(verdicts(&detector, [500].into_iter()), [true]);
            detector.forget();
            detector.record(Moment::FIRST, Moment::FIRST.plus(ms(500)));
            assert!(!detector.is_saturated() && detector.pace(ms(700)) == Pace::Timely);
        });
    }
}
