//! One queue as several, so that it can use all masters of a cluster.

use std::sync::Arc;

use leasehold_lua::queue::partitions::{MAX_COUNT, MAX_NAME_BYTES, index_of, names};
use leasehold_runtime::{ConfigError, Session};

use crate::delivery::{Delivery, Failure};
use crate::error::{PushError, WorkError};
use crate::options::QueueOptions;
use crate::pushed::Pushed;
use crate::queue::JobQueue;
use crate::worker::work;

/// A job queue that is spread over the masters of a cluster. Use it once a single [`JobQueue`] keeps its master busy.
///
/// It consists of ordinary queues, its *partitions*, and a hash assigns each key to one of them. So it has the guarantees
/// of a [`JobQueue`]. Options, limits, pauses and metrics apply to each partition. Cloning is cheap.
///
/// # Examples
/// This is a worker. Producers push as in the example of [`JobQueue`].
/// ```no_run
/// # async fn deliver(_: &str, _: &[u8]) -> std::io::Result<()> { Ok(()) }
/// use std::time::Duration;
///
/// use leasehold::{PartitionedQueue, Session};
///
/// async fn serve_all(session: &Session, stop: impl Future) -> Result<(), Box<dyn std::error::Error>> {
///     let queue = PartitionedQueue::new(session, "webhooks", 12)?.on_error(|error| eprintln!("{error}"));
///     // Any number of processes can work. This one runs up to 256 jobs at a time.
///     let work = queue.work(256, async |job| Ok(deliver(job.key(), job.payload()).await?));
///     // Dropping `work` starts no more jobs, and the drain waits for those that are running.
///     tokio::select! {
///         ended = work => ended?,
///         _ = stop => session.drain(Duration::from_secs(25)).await?,
///     }
///     Ok(())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct PartitionedQueue {
    partitions: Arc<[JobQueue]>,
}

impl PartitionedQueue {
    /// The queue with this name and `count` partitions, with default options. No round trip.
    ///
    /// **All processes must use the same count, and nothing enforces that.** Another count, or a [`JobQueue`] of the same
    /// name, is another queue. A key's jobs in both run side by side and out of order, and [`push_once`](Self::push_once)
    /// misses duplicates. *A queue over a whole cluster*, in the guide of the crate `leasehold`, shows how to change the count.
    ///
    /// Choose a multiple of the number of masters. Twelve suit 2, 3, 4, 6 or 12.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is empty or longer than 490 bytes, or if `count` is not 1 to 64.
    pub fn new(session: &Session, name: &str, count: usize) -> Result<Self, ConfigError> {
        Self::with_options(session, name, count, QueueOptions::default())
    }

    /// Like [`new`](Self::new), with these options for each partition. **All processes must use the same count.**
    ///
    /// # Errors
    /// [`ConfigError`] if the name, the count or an option is not valid.
    pub fn with_options(
        session: &Session,
        name: &str,
        count: usize,
        options: QueueOptions,
    ) -> Result<Self, ConfigError> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            return Err(ConfigError::new(
                "name",
                "1 to 490 bytes",
                format!("{} bytes", name.len()),
            ));
        }
        if !(1..=MAX_COUNT).contains(&count) {
            return Err(ConfigError::new("count", "1 to 64", count));
        }
        let open = |name: &String| JobQueue::with_options(session, name, options.clone());
        Ok(Self { partitions: names(name, count).iter().map(open).collect::<Result<_, _>>()? })
    }

    /// Calls `report` with the errors of all partitions; see [`JobQueue::on_error`].
    #[must_use]
    pub fn on_error(self, report: impl Fn(&WorkError) + Send + Sync + 'static) -> Self {
        let report = Arc::new(report);
        let reporting = |partition: &JobQueue| {
            let report = report.clone();
            partition.clone().on_error(move |error| report(error))
        };
        Self { partitions: self.partitions.iter().map(reporting).collect() }
    }

    /// The partition that has the jobs and the [lock](JobQueue::lock) of `key`. No round trip.
    pub fn partition(&self, key: &str) -> &JobQueue {
        &self.partitions[index_of(key, self.partitions.len())]
    }

    /// All partitions, for example to [pause](JobQueue::pause) each. Don't push to them, because a job in the wrong
    /// partition runs out of order. No round trip.
    pub fn partitions(&self) -> &[JobQueue] {
        &self.partitions
    }

    /// Adds a job to the end of `key`, in that key's partition. One round trip.
    ///
    /// # Errors
    /// As for [`JobQueue::push`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the outcome is unknown.
    pub async fn push(
        &self,
        key: impl AsRef<str>,
        payload: impl AsRef<[u8]>,
    ) -> Result<(), PushError> {
        self.partition(key.as_ref()).push(key, payload).await
    }

    /// Adds a job to the end of `key`, unless that key has recently received one with this `id`. One round trip.
    ///
    /// # Errors
    /// As for [`JobQueue::push_once`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the outcome is unknown.
    pub async fn push_once(
        &self,
        key: impl AsRef<str>,
        id: impl AsRef<str>,
        payload: impl AsRef<[u8]>,
    ) -> Result<Pushed, PushError> {
        self.partition(key.as_ref()).push_once(key, id, payload).await
    }

    /// Runs the jobs of all partitions, up to `slots` at a time in total. Failures, pauses and stopping work as in
    /// [`JobQueue::work`].
    ///
    /// Any partition can use all slots. If several have jobs, they take turns for the slots that become free. A partition
    /// whose calls fail gives its slots back, so the others go on. Use at least as many slots as partitions. If a master stops
    /// answering or lacks its replicas, the whole worker can stall for a few seconds until those calls have failed.
    ///
    /// Because the turns go to partitions, a key gets fewer of them if its partition has many busy keys.
    ///
    /// With payloads near 1 MiB, a worker resends only a few calls at a time. So a resend to a healthy master can wait behind
    /// those to a dead one.
    ///
    /// # Errors
    /// [`ConfigError`] if `slots` is not 1 to 1,000,000.
    ///
    /// # Cancel safety
    /// Dropping the future starts no more jobs. Running jobs go on, so you can drain the session after a `select!`.
    pub async fn work<F>(
        &self,
        slots: usize,
        handler: impl FnOnce(Delivery) -> F + Clone + Send + 'static,
    ) -> Result<(), ConfigError>
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        work(&self.partitions, slots, handler).await
    }
}
