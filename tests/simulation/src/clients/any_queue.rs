//! The job queue of a run, which may have partitions.

use leasehold_queue::{
    Delivery, Failure, JobQueue, PartitionedQueue, QueueOptions, Session, WorkError,
};

use crate::lock_state::LOCK;

pub(super) enum AnyQueue {
    Plain(JobQueue),
    Partitioned(PartitionedQueue),
}

impl AnyQueue {
    pub(super) fn new(
        session: &Session,
        partitions: Option<usize>,
        options: QueueOptions,
        report: impl Fn(&WorkError) + Send + Sync + 'static,
    ) -> Self {
        let queue = match partitions {
            None => JobQueue::with_options(session, LOCK, options)
                .map(|it| Self::Plain(it.on_error(report))),
            Some(count) => PartitionedQueue::with_options(session, LOCK, count, options)
                .map(|it| Self::Partitioned(it.on_error(report))),
        };
        queue.expect("legal options")
    }

    pub(super) fn of(&self, key: &str) -> &JobQueue {
        match self {
            Self::Plain(queue) => queue,
            Self::Partitioned(queue) => queue.partition(key),
        }
    }

    pub(super) fn all(&self) -> &[JobQueue] {
        match self {
            Self::Plain(queue) => std::slice::from_ref(queue),
            Self::Partitioned(queue) => queue.partitions(),
        }
    }

    pub(super) async fn work<F>(
        self,
        slots: usize,
        handler: impl FnOnce(Delivery) -> F + Clone + Send + 'static,
    ) where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let ended = match self {
            Self::Plain(queue) => queue.work(slots, handler).await,
            Self::Partitioned(queue) => queue.work(slots, handler).await,
        };
        ended.expect("a legal number of slots");
    }
}
