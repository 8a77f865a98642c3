//! The clock of a server. It can be set, and it can run fast or slow.

use std::time::Duration;

use tokio::time::Instant;

/// The time at the start of a simulation. Fencing tokens contain the time in microseconds, and this one is easy to read
/// in them.
const START: Duration = Duration::from_secs(1_000_000_000);

/// The duration of a command. Because of it, no two commands see the same time.
const COMMAND: Duration = Duration::from_micros(20);

/// Commands take no simulated time, so a crowd of them moves the clock ahead. Beyond this lead, they count as `HASTY`.
const LEAD: Duration = Duration::from_micros(500);
const HASTY: Duration = Duration::from_micros(1);

#[derive(Debug)]
pub(super) struct Clock {
    /// The moment when the clock was last set, and the time that it was set to.
    set_at: Instant,
    set_to: Duration,
    /// The speed of the clock: the number of microseconds that it gains per second.
    rate_ppm: i32,
    last: Duration,
}

impl Clock {
    pub(super) fn new() -> Self {
        Self { set_at: Instant::now(), set_to: START, rate_ppm: 0, last: Duration::ZERO }
    }

    /// Returns the time of the next command.
    pub(super) fn tick(&mut self) -> Duration {
        let now = self.now();
        let duration = if self.last < now + LEAD { COMMAND } else { HASTY };
        self.last = if self.last < now { now } else { self.last + duration };
        self.last
    }

    pub(super) fn set(&mut self, time: Duration) {
        if time < self.now() {
            self.last = Duration::ZERO;
        }
        (self.set_at, self.set_to) = (Instant::now(), time);
    }

    pub(super) fn set_rate(&mut self, rate_ppm: i32) {
        self.set(self.now());
        self.rate_ppm = rate_ppm;
    }

    pub(super) fn now(&self) -> Duration {
        let elapsed = self.set_at.elapsed();
        let gained = elapsed * self.rate_ppm.unsigned_abs() / 1_000_000;
        let elapsed = if self.rate_ppm < 0 { elapsed - gained } else { elapsed + gained };
        self.set_to + elapsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn crowd_of_commands_never_sets_the_clock_back() {
        let mut clock = Clock::new();
        let times: Vec<_> = (0..500).map(|_| clock.tick()).collect();
        assert!(times.is_sorted_by(|earlier, later| earlier < later));
        assert!(times[499] < START + Duration::from_millis(1));

        clock.set(START - Duration::from_micros(100));
        assert_eq!(clock.tick(), START - Duration::from_micros(100));
    }
}
