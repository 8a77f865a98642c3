//! The call budget of acquires that Redis may refuse: a token bucket that backs off while Redis is saturated.
//!
//! A refused call is of no use, except that it shows when the lock has room again. One session can afford a thousand of
//! them a second, but a fleet cannot. No congestion window notices that, because each session has few calls in flight. Nor
//! does latency alone, because a distant server is slow too. But the latency of a distant server is steady, and that of
//! a saturated one jumps. The calls of one full batch all take the same time, so a reply that is slow for the server's
//! load (`backend/saturation.rs`) counts like a jump.
//!
//! Even the longest backoff can be too little for a large fleet, because a call whose caller is gone also costs a
//! cancellation and a probe. So after two *wasted rounds* in a row, the next call needs three refills. A round ends when
//! no call is in flight. It is wasted if its last call found the lock busy after its caller had given up, and the latency
//! shows a queue and exceeds a quarter of that caller's time in the local queue.

use std::mem::replace;
use std::time::Duration;

use super::feedback::Verdict;
use super::window::LatencySample;

/// The budget gains one call per interval, unless it has backed off. So the session soon notices when a lock has room.
pub(super) const MIN_REFILL_INTERVAL: Duration = Duration::from_millis(1);

/// If the latencies of two replies in a row differ by more than this, calls queue at the server.
pub(super) const MAX_JITTER: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct CallBudget {
    calls: isize,
    /// The budget saves the refills of this much time for a burst.
    burst: Duration,
    refill_interval: Duration,
    last_latency: Option<Duration>,
    last_round_was_wasted: bool,
}

impl CallBudget {
    pub(super) fn new(burst: Duration) -> Self {
        let mut budget = Self { burst, refill_interval: MIN_REFILL_INTERVAL, ..Self::default() };
        budget.add(budget.capacity());
        budget
    }

    /// After a backoff, the capacity also bounds the unanswered calls. Otherwise the refills of a fleet alone could keep
    /// a server saturated.
    pub(super) fn allows_call(&self, in_flight: usize) -> bool {
        self.calls > 0 && (!self.has_backed_off() || in_flight < self.capacity().cast_unsigned())
    }

    pub(super) fn has_backed_off(&self) -> bool {
        self.refill_interval > MIN_REFILL_INTERVAL
    }

    /// The time until the next refill; `None` if the budget is full.
    pub(super) fn next_refill(&self) -> Option<Duration> {
        (self.calls < self.capacity()).then_some(self.refill_interval)
    }

    pub(super) fn add(&mut self, calls: isize) {
        self.calls = (self.calls + calls).min(self.capacity());
    }

    /// Saturates, because a call is sent even with an empty budget if the order of its task's calls requires that.
    pub(super) fn spend(&mut self) {
        self.calls -= isize::from(self.calls > 0);
    }

    /// An accepted call pays for itself, and usually for one more, so the budget follows what the lock can serve.
    /// `ends_round`: no other call is in flight.
    pub(super) fn answered(&mut self, verdict: Verdict, sample: LatencySample, ends_round: bool) {
        let latency = sample.latency;
        let last = if sample.was_blocked { None } else { self.last_latency.replace(latency) };
        let is_late = |factor| sample.futile_wait.is_some_and(|wait| latency * factor > wait);
        let is_busy = matches!(verdict, Verdict::Queued | Verdict::QueueFull { .. });
        let verdict = if is_late(1) { Verdict::Failed } else { verdict };
        let has_jumped = last.is_some_and(|last| last.abs_diff(latency) > MAX_JITTER);
        let has_queued = has_jumped || sample.shows_load;
        let doubled = self.refill_interval * 2;
        match verdict {
            // The lock had room, so it may have stood idle for lack of calls.
            Verdict::Granted => {
                self.refill_interval = (self.refill_interval / 4).max(MIN_REFILL_INTERVAL);
                self.add(2);
            }
            Verdict::Queued if has_queued => self.add(1),
            Verdict::Queued => {
                self.recover();
                self.add(2);
            }
            // Latency also jumps on a noisy network. So the backoff is capped: in proportion to the sessions that keep
            // the queue full, or at two round trips for a try.
            Verdict::QueueFull { sessions } if has_queued => {
                self.back_off(doubled.min(MAX_JITTER * sessions))
            }
            Verdict::Busy | Verdict::Failed if has_queued => {
                self.back_off(doubled.min(latency * 2))
            }
            Verdict::QueueFull { .. } | Verdict::Busy => self.recover(),
            Verdict::Failed => {}
        }
        // One wasted round may be a stall. After two, the budget goes into debt for their cancellations and probes.
        let is_wasted = is_busy && is_late(4) && has_queued && self.has_backed_off();
        if ends_round && replace(&mut self.last_round_was_wasted, is_wasted) && is_wasted {
            self.calls = -2;
        }
    }

    pub(super) fn back_off(&mut self, interval: Duration) {
        self.refill_interval = interval.clamp(self.refill_interval, self.burst);
        self.calls = self.calls.min(self.capacity());
    }

    /// Takes back a part of the backoff.
    pub(super) fn recover(&mut self) {
        self.refill_interval = (self.refill_interval * 7 / 8).max(MIN_REFILL_INTERVAL);
    }

    fn capacity(&self) -> isize {
        let refills = self.burst.as_micros() / self.refill_interval.as_micros();
        refills.try_into().unwrap_or(isize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: Verdict = Verdict::QueueFull { sessions: 99 };

    /// Returns the refill interval after 50 answers whose latencies alternate. All times are in milliseconds.
    fn interval_after(budget: &mut CallBudget, verdict: Verdict, latencies: [u64; 2]) -> u128 {
        for latency in latencies.repeat(25) {
            let latency = Duration::from_millis(latency);
            budget.answered(verdict, LatencySample { latency, ..LatencySample::default() }, true);
        }
        budget.refill_interval.as_millis()
    }

    fn budget() -> CallBudget {
        CallBudget::new(Duration::from_millis(250))
    }

    #[test]
    fn backoff_lasts_while_the_latency_jumps() {
        let mut budget = budget();
        assert_eq!(interval_after(&mut budget, FULL, [10, 20]), 250);
        assert_eq!(budget.calls, 1);
        assert_eq!(interval_after(&mut budget, FULL, [100, 104]), 1);
    }

    #[test]
    fn steady_latency_causes_a_backoff_only_if_it_comes_from_a_load() {
        for (shows_load, expected) in [(true, 250), (false, 1)] {
            let (mut budget, latency) = (budget(), Duration::from_millis(250));
            let sample = LatencySample { latency, shows_load, ..LatencySample::default() };
            (0..50).for_each(|_| budget.answered(Verdict::Busy, sample, true));
            assert_eq!(budget.refill_interval.as_millis(), expected);
            assert_eq!(interval_after(&mut budget, Verdict::Busy, [1, 1]), 1);
        }
    }

    /// The refills that a budget needs after a timeout, and after these answers to callers that have given up.
    fn refills_after(verdict: Verdict, latencies: [u64; 3], ends_round: bool) -> usize {
        let mut budget = budget();
        budget.back_off(Duration::MAX);
        let futile_wait = Some(Duration::from_millis(190));
        for latency in latencies.map(Duration::from_millis) {
            let sample = LatencySample { latency, futile_wait, ..LatencySample::default() };
            budget.answered(verdict, sample, ends_round);
        }
        std::iter::from_fn(|| (!budget.allows_call(0)).then(|| budget.add(1))).take(9).count()
    }

    #[test]
    fn only_repeated_waste_at_a_saturated_server_causes_debt() {
        let saturated = [300, 100, 200];
        assert_eq!(refills_after(FULL, saturated, true), 3);
        assert_eq!(refills_after(Verdict::Queued, saturated, true), 3);
        assert_eq!(refills_after(Verdict::Granted, saturated, true), 0, "a free lock");
        assert_eq!(refills_after(FULL, saturated, false), 0, "the calls of one stall");
        assert_eq!(refills_after(FULL, [1, 1, 300], true), 0, "one round");
        assert_eq!(refills_after(FULL, [100, 101, 100], true), 0, "a distant server");
        assert_eq!(refills_after(FULL, [10, 30, 10], true), 0, "a noisy network");
    }

    #[test]
    fn blocked_thread_causes_no_backoff() {
        let mut budget = budget();
        for latency in [100, 200].map(Duration::from_millis) {
            let sample = LatencySample { latency, was_blocked: true, ..LatencySample::default() };
            budget.answered(FULL, sample, true);
        }
        assert!(!budget.has_backed_off());
    }

    #[test]
    fn only_session_hardly_backs_off() {
        assert_eq!(interval_after(&mut budget(), Verdict::QueueFull { sessions: 1 }, [10, 20]), 5);
    }

    #[test]
    fn tries_back_off_for_two_round_trips() {
        assert_eq!(interval_after(&mut budget(), Verdict::Busy, [10, 20]), 40);
    }

    #[test]
    fn accepted_calls_cause_no_backoff() {
        for verdict in [Verdict::Granted, Verdict::Queued] {
            assert_eq!(interval_after(&mut budget(), verdict, [10, 20]), 1);
        }
    }
}
