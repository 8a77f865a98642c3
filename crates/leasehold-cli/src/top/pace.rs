//! Keeps the share of the server's time that `top` takes below 5 %.

use std::time::Duration;

use tokio::time::sleep;

use crate::times::uptime;

/// Each call is followed by so much rest that it has taken a 25th of the time.
const TIME_PER_WORK: u32 = 25;

/// Rest counts for this long in advance, so that a small server is read without a pause.
const MAX_CREDIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Pace {
    /// The shortest round trip of a call that hardly gives the server any work.
    round_trip: Option<Duration>,
    /// The uptime at which the earlier calls are paid for.
    next_call_at: Duration,
}

impl Pace {
    /// Makes a call that shows how far away the server is.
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

    /// Makes a call when the earlier ones are paid for. All of its time counts as work of the server, except for the
    /// travel, so this errs on the slow side.
    pub(super) async fn run<T, E>(
        &mut self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let delay = self.next_call_at.saturating_sub(uptime());
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let began = uptime();
        let result = call.await?; // A call that has waited through an outage was no work.
        self.charge(began, uptime());
        Ok(result)
    }

    fn charge(&mut self, began: Duration, ended: Duration) {
        // No call keeps the server busy for longer than the credit covers. A slower one has waited for something else.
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
