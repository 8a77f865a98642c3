//! Detects a server's backlog from the latency of checks, so that routine checks can give way (`worker/routine.rs`).
//!
//! A slow reply alone shows no backlog, because the server may have moved further away. So the signal is the *queueing
//! delay*: how much longer a check takes than the shortest recent round trip. The worker times the checks, so a busy caller
//! doesn't count.
//!
//! A slow reply stops all routine checks, except for a few probes. While the replies to those are fast, the checks resume
//! gradually, the most urgent ones first. A slow server may need seconds to check every waiter once, so it must not spend
//! that time on waiters that it has just checked.

use std::time::Duration;

use crate::clock::Moment;

/// A reply with a longer queueing delay is slow.
const MAX_QUEUEING_DELAY: Duration = Duration::from_millis(25);

/// How long the shortest round trip is remembered. A server that moves away seems to have a backlog for this long.
const ROUND_TRIP_WINDOW: Duration = Duration::from_secs(1);

/// All checks have resumed when no reply has been slow for this long. One fast reply is not enough, because a fleet of
/// sessions would resume its checks before the releases have caught up.
const RECOVERY_TIME: Duration = Duration::from_millis(500);

/// A probe is sent once in this interval, or after each fast reply.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// What one session's checks show about one server.
pub(super) struct BacklogDetector {
    min_round_trip: Duration,
    min_expires: Moment,
    last_slow_reply: Moment,
    /// A less urgent check gives way. Only a reply changes this, so a silent server doesn't seem to recover.
    min_urgency: f64,
    next_probe: Moment,
}

impl BacklogDetector {
    pub(super) fn new() -> Self {
        Self {
            min_round_trip: Duration::ZERO,
            min_expires: Moment::FIRST,
            last_slow_reply: Moment::FIRST,
            min_urgency: 0.0,
            next_probe: Moment::FIRST,
        }
    }

    /// Records a check that waited for a call permit from `began` until it was `sent`. That wait is queueing delay too. It
    /// reveals a backlog that is so steady that all round trips are equally long.
    pub(super) fn record(&mut self, began: Moment, sent: Moment, answered: Moment) {
        let round_trip = answered.since(sent);
        if round_trip <= self.min_round_trip || answered >= self.min_expires {
            self.min_round_trip = round_trip;
            self.min_expires = answered.plus(ROUND_TRIP_WINDOW);
        }
        if answered.since(began) > self.min_round_trip + MAX_QUEUEING_DELAY {
            self.last_slow_reply = answered;
        } else {
            self.next_probe = answered;
        }
        self.min_urgency =
            1.0 - answered.since(self.last_slow_reply).div_duration_f64(RECOVERY_TIME);
    }

    /// Whether a routine check may be sent at `at`. If so, the caller has to send it. Its `urgency` grows from 0 after the
    /// previous check to 1 when it can't give way any longer.
    pub(super) fn admit(&mut self, at: Moment, urgency: f64) -> bool {
        if urgency < self.min_urgency && at < self.next_probe {
            return false;
        }
        self.next_probe = at.plus(PROBE_INTERVAL);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::FIRST.plus(Duration::from_millis(10_000 + ms))
    }

    /// Records a reply and offers ten checks in each of these milliseconds. Returns how many checks were admitted.
    fn run(detector: &mut BacklogDetector, time: Range<u64>, queued: u64, round_trip: u64) -> u64 {
        let mut admitted = 0;
        for answered in time.map(at) {
            let sent = answered.minus(Duration::from_millis(round_trip));
            detector.record(sent.minus(Duration::from_millis(queued)), sent, answered);
            for _ in 0..10 {
                admitted += u64::from(detector.admit(answered, 0.0));
            }
        }
        admitted
    }

    #[test]
    fn backlog_admits_only_probes_until_it_ends() {
        let detector = &mut BacklogDetector::new();
        assert_eq!(run(detector, 0..1000, 0, 1), 10_000);
        assert_eq!(run(detector, 1000..1500, 0, 40), 5);
        assert_eq!(run(detector, 1500..1999, 0, 1), 499, "one for each fast reply");
        assert_eq!(run(detector, 1999..2999, 0, 1), 10_000);
    }

    #[test]
    fn urgent_checks_resume_first() {
        let detector = &mut BacklogDetector::new();
        run(detector, 0..100, 0, 1);
        run(detector, 100..200, 0, 40);
        run(detector, 200..450, 0, 1);
        assert!(detector.admit(at(450), 0.6));
        assert!(!detector.admit(at(450), 0.4));
    }

    #[test]
    fn distance_is_no_backlog() {
        for round_trip in [30, 300] {
            let detector = &mut BacklogDetector::new();
            run(detector, 0..1000, 0, 1);
            run(detector, 1000..2500, 0, round_trip);
            assert_eq!(run(detector, 2500..9500, 0, round_trip), 70_000);
        }
    }

    #[test]
    fn wait_for_permits_reveals_a_steady_backlog() {
        assert_eq!(run(&mut BacklogDetector::new(), 0..10_000, 40, 100), 100);
    }
}
