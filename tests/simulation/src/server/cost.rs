//! The time that a server needs for its calls. It runs one at a time, so a backlog forms if they come faster.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{Server, calls};

/// The calls that a connection gets in a row, if it has that many: as many as in a full batch of the clients.
const TURN: usize = 32;

/// What a server charges for its work.
#[derive(Debug, Default)]
pub(super) struct Cost {
    per_call: Duration,
    per_byte: Duration,
    reads_single_packets: bool,
    /// Timers count whole milliseconds. This rest is added to the next calls.
    unpaid: Duration,
    pub(super) calls: u64,
}

impl Server {
    /// From now on, the server needs this long for each call, and replies when it has finished. A command that is about
    /// several acquisitions, such as a group or a check, counts as one call for each. Connections take turns.
    ///
    /// The cost may be less than a millisecond. A real Redis needs about 30 µs.
    pub fn set_cost(&self, per_call: Duration) {
        self.0.lock().cost.per_call = per_call;
    }

    /// From now on, the server needs this long for each byte that it receives.
    pub fn slow_down(&self, work_per_byte: Duration) {
        self.0.lock().cost.per_byte = work_per_byte;
    }

    /// From now on, a connection's turn is one packet. So Redis reads the records of TLS.
    pub fn read_single_packets(&self) {
        self.0.lock().cost.reads_single_packets = true;
    }

    /// Runs a script of another application, which takes this long. Returns when it has ended.
    pub async fn run_foreign_script(&self, span: Duration) {
        let end = {
            let mut state = self.0.lock();
            state.busy_until = state.busy_until.max(Instant::now()) + span;
            state.busy_until
        };
        sleep_until(end).await;
        let us = span.as_micros().try_into().unwrap_or(u64::MAX);
        self.0.lock().redis.show_script_usage(1, us, 0);
    }

    /// The number of calls that the server has begun, counted as for their [cost](Self::set_cost).
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.0.lock().cost.calls
    }
}

impl Cost {
    /// Whether these packets of a connection are a whole turn. Redis reads a buffer from each connection, so one that
    /// sends small packets gets no smaller share. That matters only if calls take time.
    pub(super) fn is_turn(&self, packets: &[(Vec<u8>, Instant)]) -> bool {
        self.per_call.is_zero()
            || self.reads_single_packets
            || packets.iter().map(|(bytes, _)| calls::count(bytes)).sum::<usize>() >= TURN
    }

    /// Returns the time that the server needs for the commands in these bytes.
    pub(super) fn charge(&mut self, bytes: &[u8]) -> Duration {
        let calls = calls::count(bytes);
        self.calls += calls as u64;
        let times = |count| u32::try_from(count).unwrap_or(u32::MAX);
        let owed = self.unpaid + self.per_call * times(calls);
        self.unpaid = Duration::from_nanos((owed.subsec_nanos() % 1_000_000).into());
        owed - self.unpaid + self.per_byte * times(bytes.len())
    }
}
