//! Keeps a new session from piling up calls while it connects.
//!
//! The replies of its opening make the server look timely, although no caller has had one yet. A fleet that starts under load
//! would then send seconds of work at once. So until a caller gets a reply, the silence counts from the first caller's request.
//!
//! Opening takes long at a distant server anyway, so at a [`DISTANT`] one it applies only if the replies have slowed down.

use std::ops::Range;
use std::time::Duration;

use crate::backend::ServerHealth;
use crate::clock::{AtomicMoment, Moment, now};

/// The shortest round trips of a distant server. Nearer, a slow start costs little. A longer one is more likely a queue that was
/// there before the session.
const DISTANT: Range<Duration> = Duration::from_millis(100)..Duration::from_millis(400);

/// When the first request began: [`Moment::NEVER`] before that, and [`Moment::FIRST`] after the first reply.
pub(crate) struct SlowStart(AtomicMoment);

impl Default for SlowStart {
    fn default() -> Self {
        Self(AtomicMoment::new(Moment::NEVER))
    }
}

impl SlowStart {
    /// A caller's request begins. If it `is_alone`, the earlier ones have been given up.
    pub(super) fn asked(&self, is_alone: impl FnOnce() -> bool) {
        let asked = self.0.get();
        if asked == Moment::NEVER || (asked != Moment::FIRST && is_alone()) {
            self.0.set(now());
        }
    }

    /// A caller has got a reply.
    pub(crate) fn answered(&self) {
        if self.0.get() != Moment::FIRST {
            self.0.set(Moment::FIRST);
        }
    }

    /// How long callers have waited for their first reply; zero once it has come.
    pub(super) fn silence(&self, server: &ServerHealth) -> Duration {
        let asked = self.0.get();
        // A call that has to send its script's source takes two round trips.
        let is_steady = || server.delay(server.recent_round_trip() / 2).is_zero();
        if asked == Moment::FIRST
            || (DISTANT.contains(&server.shortest_round_trip()) && is_steady())
        {
            Duration::ZERO
        } else {
            now().since(asked)
        }
    }
}
