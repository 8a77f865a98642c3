//! Keeps a timeout from overtaking a reply that arrived while the thread was blocked.
//!
//! When the thread continues, the timer and the socket are both ready. The timer wakes the caller directly, while the
//! reply has to pass through other tasks first.

use std::time::Duration;

use super::deferred_wake::yield_to_ready_tasks;
use crate::clock::{Moment, now};

/// Timers count whole milliseconds, so a timer that is this late is still on time.
const MAX_TIMER_DELAY: Duration = Duration::from_millis(2);

/// A call and its reply pass through this many tasks.
const MAX_TASK_HOPS: u32 = 3;

/// How long the thread was blocked at least, if a timer for `deadline` fires only now.
pub(crate) fn lateness(deadline: Moment) -> Duration {
    now().since(deadline)
}

/// Whether the thread was blocked during a sleep that `began` then: the sleep has overrun by more than its own length.
pub(crate) fn was_blocked(began: Moment, planned: Duration) -> bool {
    lateness(began.plus(planned)) > planned
}

/// How long a reply may have waited in this process, if a timer for `deadline` fires only now. Each task on the reply's
/// way may have been as late as the timer.
pub(crate) fn reply_lag(deadline: Moment) -> Duration {
    lateness(deadline.plus(MAX_TIMER_DELAY)) * MAX_TASK_HOPS
}

/// Sleeps in steps, because a task that is rarely polled needs several polls to send a call and read its reply.
pub(crate) async fn sleep_in_steps(time: Duration) {
    const STEPS: u32 = 10;
    for _ in 0..STEPS {
        tokio::time::sleep(time / STEPS).await;
    }
}

/// Call this when `reply` has timed out at `deadline`. If that was noticed late, it lets the other tasks deliver a reply
/// that has arrived already. It never waits for the server.
pub(crate) async fn catch_up<F: Future>(deadline: Moment, reply: F) -> Option<F::Output> {
    if reply_lag(deadline).is_zero() {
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
