//! `hold_at_least` and a fixed lease count from when the caller gets the guard, however long ago the server granted
//! the lock.

use std::time::Duration;

use tokio::time::Instant;

use super::Checker;
use crate::lock_state::LockState;
use crate::promises::Promise;

/// A guard that a client has got.
#[derive(Debug)]
pub(crate) struct HandedOut {
    label: String,
    /// When its request began.
    since: Instant,
    at: Instant,
    /// The ids of its holds at the server.
    holds: Vec<String>,
}

impl HandedOut {
    /// A request that began at `since` returns its guard now.
    pub(crate) fn now(label: &str, since: Instant, lock: &LockState) -> Self {
        let holds = lock.holds.iter().filter(|(holder, _)| holder == label);
        let holds = holds.map(|(_, hold)| hold.id.clone()).collect();
        Self { label: label.to_owned(), since, at: Instant::now(), holds }
    }
}

impl Checker {
    /// Checks a new guard with a fixed lease. It may lack a tenth, and what the last round trip took.
    pub(crate) fn check_fixed_lease(&self, guard: &HandedOut, lease: Duration, left: Duration) {
        let label = &guard.label;
        self.case(Promise::FixedLease).excused_if(self.is_hit(guard)).fails_if(
            left < lease * 8 / 10,
            format_args!("{label} gets only {left:?} of its fixed lease of {lease:?}"),
        );
    }

    /// Checks the lock after a guard was released. The server's clock may be one percent fast, and counts milliseconds.
    pub(crate) fn check_cool_down(&self, guard: &HandedOut, at_least: Duration, lock: &LockState) {
        let held = guard.at.elapsed();
        let margin = (guard.since.elapsed() + at_least) / 100 + Duration::from_millis(2);
        let is_closed = |id: &String| lock.holds.iter().any(|(_, hold)| hold.id == *id);
        if held + margin < at_least {
            let label = &guard.label;
            self.case(Promise::CoolDown).excused_if(self.is_hit(guard)).fails_if(
                !guard.holds.iter().all(is_closed),
                format_args!("{label} keeps a lock closed for {held:?}, not {at_least:?}"),
            );
        }
    }

    fn is_hit(&self, HandedOut { label, since, holds, .. }: &HandedOut) -> bool {
        let excuses = &self.state.lock().excuses;
        // In a cool-down, the id of a hold stands for its label.
        excuses.calls_hit(label, *since)
            || holds.iter().chain([label]).any(|it| excuses.forgotten.contains(it))
    }
}
