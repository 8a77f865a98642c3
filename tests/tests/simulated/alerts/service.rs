//! A simulated process with its own exporter, and the loads that it can run.

use std::cell::Cell;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use futures_util::future::BoxFuture;
use leasehold::{
    Job, JobQueue, LockOptions, Mutex, PartitionedQueue, Role, Schedule, Session, SessionBuilder,
};
use leasehold_runtime::simulation;
use leasehold_simulation::Process;
use leasehold_tests::units::{MS, SECOND};
use metrics::LocalRecorderGuard;
use metrics_exporter_prometheus::PrometheusRecorder;
use tokio::time::{interval, sleep};

thread_local! {
    static RECORDER: Cell<Option<LocalRecorderGuard<'static>>> = const { Cell::new(None) };
}

#[derive(Clone)]
pub(super) struct Service {
    pub(super) process: Process,
    pub(super) session: Session,
    hooks: Arc<Hooks>,
}

/// All processes share a thread, so this installs the recorder of the one that is about to run.
struct Hooks {
    inner: Arc<dyn simulation::Process>,
    recorder: &'static PrometheusRecorder,
}

impl simulation::Process for Hooks {
    fn connect(&self, host: &str, port: u16) -> io::Result<Box<dyn simulation::Stream>> {
        self.inner.connect(host, port)
    }

    /// Called before each poll of a task.
    fn is_frozen(&self, waker: &Waker) -> bool {
        // Dropping a guard restores the recorder before it, so the old guard has to go first.
        RECORDER.set(None);
        RECORDER.set(Some(metrics::set_default_local_recorder(self.recorder)));
        self.inner.is_frozen(waker)
    }
}

impl Service {
    pub(super) async fn start(
        process: Process,
        builder: SessionBuilder,
        recorder: PrometheusRecorder,
    ) -> Self {
        let hooks =
            Arc::new(Hooks { inner: process.hooks(), recorder: Box::leak(recorder.into()) });
        let session = simulation::run(hooks.clone(), Box::pin(builder.connect())).await.unwrap();
        Self { process, session, hooks }
    }

    pub(super) fn render(&self) -> String {
        self.hooks.recorder.handle().render()
    }

    pub(super) fn spawn(&self, task: impl Future + Send + 'static) {
        let task: BoxFuture<'_, ()> = Box::pin(async { drop(task.await) });
        drop(tokio::spawn(simulation::run(self.hooks.clone(), task)));
    }

    /// Starts a call on `subject` once in each period. Only the metrics record its result.
    pub(super) fn every<T, F>(&self, period: Duration, subject: T, call: fn(T, u64) -> F)
    where
        T: Clone + Send + 'static,
        F: Future + Send + 'static,
    {
        let service = self.clone();
        self.spawn(async move {
            let mut ticks = interval(period);
            for round in 0..u64::MAX {
                ticks.tick().await;
                service.spawn(call(subject.clone(), round));
            }
        });
    }

    pub(super) fn mutex(&self, options: LockOptions) -> Mutex {
        Mutex::with_options(&self.session, "order", options).unwrap()
    }

    /// Holds the mutex for 120 ms in each period.
    pub(super) fn lock_every(&self, period: Duration, options: LockOptions) {
        self.every(period, self.mutex(options), |mutex, _| hold(mutex, 120 * MS));
    }

    pub(super) fn lead(&self) {
        let role = Role::new(&self.session, "billing").unwrap();
        self.spawn(async move { role.run(|_| pending::<()>()).await });
    }

    /// Takes part in a periodic job whose runs take 3 s.
    pub(super) fn run_job(&self, period: Duration, class: &'static str) {
        let options = LockOptions::default().class(class);
        let job =
            Job::with_options(&self.session, class, Schedule::every(period), options).unwrap();
        self.spawn(async move { job.run(|_| sleep(3 * SECOND)).await });
    }

    pub(super) fn queue(&self, name: &str) -> JobQueue {
        JobQueue::new(&self.session, name).unwrap().on_error(|_| {})
    }

    pub(super) fn partitioned(&self, name: &str, count: usize) -> Vec<JobQueue> {
        let queue = PartitionedQueue::new(&self.session, name, count).unwrap();
        queue.on_error(|_| {}).partitions().to_vec()
    }

    /// Pushes to these queues or partitions in turn, which leaves the longest gaps in each.
    pub(super) fn push_every(&self, period: Duration, queues: &[JobQueue]) {
        self.every(period, queues.to_vec(), |queues, round| async move {
            let queue = &queues[usize::try_from(round).unwrap() % queues.len()];
            queue.push(&round.to_string(), "job").await
        });
    }

    /// Works on each queue with one slot.
    pub(super) fn work(&self, job_time: Duration, queues: &[JobQueue]) {
        let handler = move |_| async move {
            sleep(job_time).await;
            Ok(())
        };
        for queue in queues {
            let queue = queue.clone();
            self.spawn(async move { queue.work(1, handler).await });
        }
    }

    /// Locks, pushes and works.
    pub(super) fn serve(&self) {
        self.lock_every(4 * SECOND, LockOptions::default().class("checkout"));
        self.push_every(10 * SECOND, &[self.queue("webhooks")]);
        self.work(100 * MS, &[self.queue("webhooks")]);
    }

    pub(super) fn drain(&self) {
        let session = self.session.clone();
        self.spawn(async move { session.drain(15 * SECOND).await });
    }
}

pub(super) async fn hold(mutex: Mutex, span: Duration) {
    if let Ok(guard) = mutex.acquire().await {
        sleep(span).await;
        drop(guard.release().await);
    }
}
