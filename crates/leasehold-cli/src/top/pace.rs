//! A rate limiter that keeps `top` below 5 % of the Redis server's time.
//!
//! The server's work for a call is estimated as the call's duration minus the network round trip. Each call is charged
//! [`TIME_PER_WORK`] times that work, and the next call waits until the charged time has passed. As in a token bucket,
//! idle time builds up credit for a burst.

use std::time::Duration;

use tokio::time::sleep;

use crate::times::uptime;

/// The elapsed time that is charged per unit of server work: a duty cycle of 4 %.
const TIME_PER_WORK: u32 = 25;

/// The most idle time that counts as credit. The burst lets a small server be read without delays.
const MAX_CREDIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Pace {
    /// The shortest duration of a probe, as an estimate of the network latency. Calls are free until it is known.
    round_trip: Option<Duration>,
    /// The earliest uptime at which the next call may start.
    next_call_at: Duration,
}

impl Pace {
    /// Measures the round trip with `call`, which must cost the server almost no work.
    pub(super) async fn probe<T, E>(
        &mut self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<(), E> {
        let began = uptime();
        self.run(call).await?;
        let took = uptime() - began;
        self.round_trip = Some(self.round_trip.map_or(took, |round_trip| round_trip.min(took)));
        Ok(())
    }

    /// Waits until the rate limit allows `call`, and runs it. All of its duration beyond the round trip counts as
    /// server work, so the limiter errs on the slow side.
    pub(super) async fn run<T, E>(
        &mut self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let delay = self.next_call_at.saturating_sub(uptime());
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let began = uptime();
        let result = call.await?; // A failed call is not charged: it may have waited through an outage.
        self.charge(began, uptime());
        Ok(result)
    }

    fn charge(&mut self, began: Duration, ended: Duration) {
        // Cap the charge at `MAX_CREDIT`. No call needs more server work, so a slower call was delayed by something
        // else.
        let work = (ended - began)
            .saturating_sub(self.round_trip.unwrap_or(Duration::MAX))
            .min(MAX_CREDIT / TIME_PER_WORK);
        self.next_call_at =
            self.next_call_at.max(began.saturating_sub(MAX_CREDIT)) + work * TIME_PER_WORK;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn server_works_for_less_than_a_twentieth_of_the_time() {
        for round_trip in [MS / 10, MS, 80 * MS] {
            let mut pace = Pace { round_trip: Some(round_trip), ..Pace::default() };
            let start = 10_000 * MS;
            let mut now = 10_000 * MS;
            let mut work = Duration::ZERO;
            while now < start + 60_000 * MS {
                let began = now.max(pace.next_call_at);
                now = began + round_trip + 2 * MS;
                work += 2 * MS;
                pace.charge(began, now);
            }
            assert!(
                work * 20 < now - start && work * 45 > now - start,
                "{work:?} at {round_trip:?}"
            );
        }
    }
}
