//! Keeps a timeout from overtaking a reply that arrived while the thread was blocked.
//!
//! When the thread continues, the timer and the socket are both ready. The timer wakes the caller directly, while the
//! reply has to pass through other tasks first.

use std::time::Duration;

use super::deferred_wake::yield_to_ready_tasks;
use crate::clock::{Moment, now};

/// Timers count whole milliseconds, so a timer that is this late is still on time.
pub(crate) const MAX_TIMER_DELAY: Duration = Duration::from_millis(2);

/// A call and its reply pass through this many tasks.
pub(crate) const MAX_TASK_HOPS: u32 = 3;

/// Call this when `reply` has timed out at `deadline`. If that was noticed late, it lets the other tasks deliver a reply
/// that has arrived already. It never waits for the server.
pub(crate) async fn catch_up<F: Future>(deadline: Moment, reply: F) -> Option<F::Output> {
    if now().since(deadline) <= MAX_TIMER_DELAY {
        return None;
    }
    let hops = async {
        for _ in 0..MAX_TASK_HOPS {
            yield_to_ready_tasks().await;
        }
    };
    tokio::select! {
        biased;
        reply = reply => Some(reply),
        () = hops => None,
    }
}
