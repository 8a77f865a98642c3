use std::time::Duration;

use leasehold::queue::{Delivery, Failure, PushError};
use leasehold::{ConfigError, JobQueue, QueueOptions, Session};

const WINDOW: Duration = Duration::from_secs(5); // longer than a run

fn reindex_queue(session: &Session) -> Result<JobQueue, ConfigError> {
    JobQueue::with_options(session, "reindex", QueueOptions::default().remember_ids(WINDOW))
}

/// Call this after the edit is committed.
async fn edited(queue: &JobQueue, document: &str) -> Result<(), PushError> {
    queue.push_once(document, "reindex", "").await.map(drop)
}

/// Begin the handler with `check_window(&job)?`, and then read the document.
fn check_window(job: &Delivery) -> Result<(), Failure> {
    WINDOW.checked_sub(job.age()).map_or(Ok(()), |left| Err(Failure::not_yet(left)))
}
