//! The part of a session that only job queues use. They reach it through `engine/job_queue.rs`.

use std::sync::Arc;

use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::state::{CallRequest, Pushes, Replication};

/// What all job queues of a session share.
pub(crate) struct QueueState {
    /// The calls that wait for replicas.
    pub(crate) replication: Replication<CallRequest>,
    pub(crate) pushes: Pushes,
    /// Cancelled when a shutdown begins, or when the deadline of a drain is near.
    pub(crate) interrupted: CancellationToken,
    /// Each job that is running has a receiver.
    pub(crate) running_jobs: watch::Sender<()>,
    /// The one permit for a queued job that may crash this process.
    pub(crate) suspects: Arc<Semaphore>,
}

impl Default for QueueState {
    fn default() -> Self {
        Self {
            replication: Replication::default(),
            pushes: Pushes::default(),
            interrupted: CancellationToken::new(),
            running_jobs: watch::Sender::default(),
            suspects: Arc::new(Semaphore::new(1)),
        }
    }
}
