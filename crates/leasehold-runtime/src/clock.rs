//! The only module that reads time. It also converts leases on the server into local deadlines.
//!
//! Leases and the order of waiters depend only on the server's clock. But a guard has to know without a round trip
//! whether it still holds its lock. So it keeps a deadline on a local monotonic clock, which also counts the time for
//! which the machine was suspended. A local deadline must never be later than the server's (I2):
//!
//! * A lease in a reply counts from when the call was sent, because the server cannot have run the call earlier.
//! * A lease in a Pub/Sub message has no such call, and the message may be delayed. So the message carries the server's
//!   time of the grant, and a [`Sample`] of the server's clock from a reply converts that to local time.
//!
//! Both rules would be safe if the clocks ran at the same rate. [`Drift`] subtracts an allowance for the difference:
//! 1 % and 2 ms by default, as in the Redlock article
//! (<https://redis.io/docs/latest/develop/use/patterns/distributed-locks/>).

mod suspend;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::random::random;

/// An instant of the local monotonic clock, in nanoseconds since one second before the process first read the clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(u64);

/// The current time. It ignores tokio's clock, which a test can pause or advance for one runtime, while the watchdog and
/// Redis go on in real time.
#[expect(clippy::disallowed_methods, reason = "this is the one clock module")]
pub(crate) fn now() -> Moment {
    static ANCHOR: OnceLock<Instant> = OnceLock::new();
    // The clock starts at one second, so that moments shortly before the first reading can be represented.
    let after = |time| Moment(1_000_000_000).plus(time);
    if let Some(time) = crate::simulation::time() {
        return after(time);
    }
    after(suspend::missed() + ANCHOR.get_or_init(Instant::now).elapsed())
}

/// The local wall clock, since 1970. The preflight compares it with the server's; nothing else depends on it.
pub(crate) fn wall() -> Duration {
    std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Moment {
    /// A moment earlier than any other.
    pub(crate) const FIRST: Self = Self(0);

    /// A moment later than any other.
    pub(crate) const NEVER: Self = Self(u64::MAX);

    pub(crate) fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(nanos(duration)))
    }

    pub(crate) fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(duration)))
    }

    /// The time from `earlier` until this moment, saturating at zero.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The time from now until this moment; zero if it has passed.
    pub(crate) fn left(self) -> Duration {
        self.since(now())
    }

    pub(crate) fn passed(self) -> bool {
        now() >= self
    }

    /// Rounds down to a multiple of `width`, so that timers that are due at about the same time are due together.
    pub(crate) fn bucket(self, width: Duration) -> Self {
        let width = nanos(width).max(1);
        Self(self.0 - self.0 % width)
    }
}

/// Defaults to `NEVER`, so that an unset deadline is never due.
impl Default for Moment {
    fn default() -> Self {
        Self::NEVER
    }
}

/// A moment that threads share without a lock.
pub(crate) struct AtomicMoment(AtomicU64);

impl AtomicMoment {
    pub(crate) fn new(moment: Moment) -> Self {
        Self(moment.0.into())
    }

    pub(crate) fn get(&self) -> Moment {
        Moment(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn set(&self, moment: Moment) {
        self.0.store(moment.0, Ordering::Relaxed);
    }

    /// Keeps the earlier of the two moments.
    pub(crate) fn lower_to(&self, moment: Moment) {
        // Even a write that changes nothing takes the cache line away from the other cores.
        if moment < self.get() {
            self.0.fetch_min(moment.0, Ordering::Relaxed);
        }
    }
}

/// A duration that threads share, in whole microseconds.
pub(crate) struct AtomicDuration(AtomicU64);

impl AtomicDuration {
    pub(crate) fn new(duration: Duration) -> Self {
        let new = Self(0.into());
        new.set(duration);
        new
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn set(&self, duration: Duration) {
        self.0.store(duration.as_micros().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

/// Sleeps until `moment`. Timers stand still while the machine is suspended, so a suspend delays the wake-up.
pub(crate) async fn sleep_until(moment: Moment) {
    if moment == Moment::NEVER {
        std::future::pending().await
    }
    // tokio's timer rounds up to whole milliseconds, so the sleep never ends early.
    tokio::time::sleep(moment.left()).await;
}

/// Sleeps until a moment of this clock, but for a second at most. A caller that reads the clock and sleeps again
/// notices a suspend of the machine within that second.
pub(crate) async fn sleep_towards(moment: Moment) {
    let latest = now().plus(Duration::from_secs(1));
    sleep_until(if moment == Moment::NEVER { moment } else { moment.min(latest) }).await;
}

/// The allowance for the local clock and the server's drifting apart over a span of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Drift {
    /// The proportional part, in millionths of the span.
    pub(crate) rate_ppm: u32,
    /// The fixed part.
    pub(crate) margin: Duration,
}

impl Drift {
    pub(crate) fn allowance(self, span: Duration) -> Duration {
        span.saturating_mul(self.rate_ppm) / 1_000_000 + self.margin
    }

    /// The local deadline of a lease that had `left` to run, according to the reply to a call that was sent at `sent`.
    pub(crate) fn deadline_of_reply(self, sent: Moment, left: Duration) -> Moment {
        sent.plus(left).minus(self.allowance(left))
    }

    /// The local deadline of a `lease` that began at server time `granted_us`, according to a Pub/Sub message.
    ///
    /// `sample` converts server time to local time, and may be newer than the grant. If it dates the grant after
    /// the message was `received`, the server's clock was set forward, and none of the lease is known to be left.
    pub(crate) fn deadline_of_push(
        self,
        sample: Sample,
        granted_us: u64,
        lease: Duration,
        received: Moment,
    ) -> Moment {
        let end = Duration::from_micros(granted_us) + lease;
        let read = Duration::from_micros(sample.server_us);
        let by_sample = sample.sent.plus(end.saturating_sub(read)).minus(read.saturating_sub(end));
        let deadline = by_sample.minus(self.allowance(end.abs_diff(read)));
        if deadline > received.plus(lease) { received } else { deadline }
    }
}

/// Relates the two clocks: a call that was sent at local time `sent` ran at server time `server_us`.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) sent: Moment,
    pub(crate) server_us: u64,
}

/// Keeps the newest sample of a server's clock, and detects when that clock is set back.
#[derive(Clone, Copy)]
pub(crate) struct ServerClock {
    newest: Sample,
    /// When the reply with `newest` arrived.
    received: Moment,
    /// Server times up to this value are ambiguous: the clock was set back, and may show them twice. 0 if it never was.
    ambiguous_until_us: u64,
}

impl ServerClock {
    pub(crate) fn new(first: Sample) -> Self {
        Self { newest: first, received: now(), ambiguous_until_us: 0 }
    }

    /// Records the sample from a reply that has just arrived, unless a more recent call has already supplied one.
    pub(crate) fn read(&mut self, sample: Sample) {
        if sample.sent <= self.newest.sent {
            return;
        }
        let received = now();
        let before = Duration::from_micros(self.newest.server_us);
        // The earliest time that the server can report unless its clock was set back. This assumes at most 1 % of
        // drift, and allows for two calls that were in flight together to have run in either order.
        let min = before + sample.sent.since(self.received) * 99 / 100;
        let min = min.saturating_sub(self.received.since(sample.sent) * 101 / 100);
        if Duration::from_micros(sample.server_us) < min {
            let max = before + received.since(self.newest.sent) * 101 / 100;
            let max_us = u64::try_from(max.as_micros()).unwrap_or(u64::MAX);
            self.ambiguous_until_us = self.ambiguous_until_us.max(max_us);
        }
        self.newest = sample;
        self.received = received;
    }

    /// Returns the sample with which to convert `server_us` to local time. Returns `None` if the clock may have been
    /// set back since `server_us`, because a grant from that time would look more recent than it is.
    pub(crate) fn sample_for(&self, server_us: u64) -> Option<Sample> {
        (server_us > self.ambiguous_until_us).then_some(self.newest)
    }
}

/// Returns a random 75 to 100 % of `delay`, so that clients that started together do not stay in step.
pub(crate) fn jittered(delay: Duration) -> Duration {
    let share = u32::try_from(random() % 256).unwrap_or(0);
    delay - delay / 4 * share / 255
}

/// Exponential backoff with jitter: the delay doubles from `first` up to `max`.
#[derive(Clone)]
pub(crate) struct Backoff {
    next: Duration,
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub(crate) fn new(first: Duration, max: Duration) -> Self {
        Self { next: first, first, max }
    }

    /// Returns the delay before the next retry.
    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        jittered(delay)
    }

    pub(crate) fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_that_seems_newer_than_its_message_has_no_lease_left() {
        let ms = Duration::from_millis;
        let drift = Drift { rate_ppm: 0, margin: Duration::ZERO };
        let sample = Sample { sent: now(), server_us: 0 };
        let received = sample.sent.plus(ms(100));
        let left = |at_us| drift.deadline_of_push(sample, at_us, ms(300), received).since(received);

        assert_eq!(left(60_000), ms(260));
        assert_eq!(left(100_000), ms(300));
        assert_eq!(left(101_000), Duration::ZERO);
    }
}
