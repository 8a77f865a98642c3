//! Which threads of the calling runtime are blocked.
//!
//! A task that another one wakes or spawns runs next on the same thread, and no other thread can take it over. So a task
//! that makes a call and then blocks, as in a `join!`, holds up a task that serves the whole connection.

use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// A busy thread between two reports to its runtime. It reports whenever it parks, and after every few dozen polls.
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

/// What the busy threads of the calling runtime are at. One that is in the same stint much later is blocked.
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
