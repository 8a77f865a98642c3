//! Keeps a new session from piling up calls while it connects.
//!
//! The replies of its opening make the server look timely, although no caller has had one yet. A fleet that starts under load
//! would then send seconds of work at once. So until a caller gets a reply, the silence counts from the first caller's request.

use std::time::Duration;

use crate::clock::{AtomicMoment, Moment, now};

/// When the first request began: [`Moment::NEVER`] before that, and [`Moment::FIRST`] after the first reply.
pub(crate) struct SlowStart(AtomicMoment);

impl Default for SlowStart {
    fn default() -> Self {
        Self(AtomicMoment::new(Moment::NEVER))
    }
}

impl SlowStart {
    /// A caller's request begins.
    pub(super) fn asked(&self) {
        if self.0.get() == Moment::NEVER {
            self.0.lower_to(now());
        }
    }

    /// A caller has got a reply.
    pub(crate) fn answered(&self) {
        if self.0.get() != Moment::FIRST {
            self.0.set(Moment::FIRST);
        }
    }

    /// How long callers have waited for their first reply; zero once it has come.
    pub(super) fn silence(&self) -> Duration {
        let asked = self.0.get();
        if asked == Moment::FIRST { Duration::ZERO } else { now().since(asked) }
    }
}
