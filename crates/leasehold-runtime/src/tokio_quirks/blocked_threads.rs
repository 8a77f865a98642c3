//! Detects blocked threads of the calling runtime, so that the backend can replace a connection that they stall.
//!
//! Tokio puts a newly woken or spawned task into the current thread's LIFO slot, where no other thread can steal it. So
//! a task that sends a Redis call and then blocks, as in a `join!`, stalls the task that serves the whole connection.

use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// A snapshot of a thread's metrics. Tokio updates them whenever the thread parks, and after every few dozen polls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ThreadProgress {
    thread: usize,
    parks: u64,
    worked: Duration,
}

/// Whether a thread of the calling runtime can be blocked while the caller runs.
pub(crate) fn has_other_threads() -> bool {
    Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread
}

/// Snapshots the calling runtime's unparked threads. A thread whose snapshot is unchanged much later seems blocked.
pub(crate) fn busy_threads() -> Vec<ThreadProgress> {
    let metrics = Handle::current().metrics();
    let progress = |thread| ThreadProgress {
        thread,
        parks: metrics.worker_park_unpark_count(thread),
        worked: metrics.worker_total_busy_duration(thread),
    };
    // The count is odd while a thread is parked.
    (0..metrics.num_workers())
        .map(progress)
        .filter(|progress| progress.parks.is_multiple_of(2))
        .collect()
}
