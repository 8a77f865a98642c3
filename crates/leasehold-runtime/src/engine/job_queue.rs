//! What `leasehold-queue` needs from its session.

mod calls;
mod in_order;
mod send_task;

use std::sync::Arc;

use tokio::sync::{Semaphore, watch};

pub use self::calls::{ask_confirmed, replicas};
pub use self::in_order::{Push, push};
pub use crate::ops::{QueueAnswer, ReplicaChoice};
use crate::session::Session;

/// Runs a task on the caller's runtime. In a simulation, the task belongs to the caller's process.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    #[expect(
        clippy::disallowed_methods,
        reason = "a user's handler must not run on the session's thread"
    )]
    drop(tokio::spawn(crate::simulation::here(task)));
}

/// Whether a drain or a shutdown has begun.
pub fn is_closed(session: &Session) -> bool {
    session.handle.core.acquisitions.stopping.is_cancelled()
}

/// Resolves when running jobs have to stop: a shutdown has begun, or the deadline of a drain is near.
pub async fn interrupted(session: &Session) {
    session.handle.core.queues.interrupted.cancelled().await;
}

/// Resolves when a drain or a shutdown has ended, or has given up.
pub async fn stopped(session: &Session) {
    session.handle.stopped().await;
}

/// While this value exists, a drain lets acquires go on, because a running job may need them.
pub fn running_job(session: &Session) -> RunningJob {
    RunningJob { _receiver: session.handle.core.queues.running_jobs.subscribe() }
}

/// See [`running_job`].
#[derive(Debug)]
pub struct RunningJob {
    _receiver: watch::Receiver<()>,
}

/// The session's one permit for a job that may crash its process. All its queues share it.
pub fn suspects(session: &Session) -> Arc<Semaphore> {
    session.handle.core.queues.suspects.clone()
}
