//! The job queue. In these tests, a job's payload is its name.

mod broken_worker;
mod bursts;
mod damage;
mod failures;
mod isolation;
mod operators;
mod partitions;
mod push_order;
mod pushing;
mod recipes;
mod repair;
mod replicas;
mod stalls;
mod stopping;
mod timers;
mod working;

use std::sync::{Arc, Mutex};

use leasehold_queue::{Delivery, Failure, JobQueue, QueueOptions, Session, StoredJob};
use leasehold_simulation::{Network, Process, Server, simulate};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

struct Scene {
    network: Network,
    server: Server,
    /// The queue in the test's own process, which is called `test`.
    queue: JobQueue,
    options: QueueOptions,
    /// The jobs that have begun.
    begun: Arc<Mutex<Vec<(String, Instant)>>>,
    reports: Arc<Mutex<Vec<String>>>,
}

struct Worker {
    process: Process,
    session: Session,
    queue: JobQueue,
    work: JoinHandle<()>,
}

fn play(scenario: impl AsyncFn(&Scene) + Send + 'static) {
    play_with(QueueOptions::default(), scenario);
}

fn play_with(options: QueueOptions, scenario: impl AsyncFn(&Scene) + Send + 'static) {
    simulate(1, move || async move {
        let network = Network::new(1);
        let server = network.add_server("server", 1);
        let process = Process::new("test", &network);
        let queue =
            JobQueue::with_options(&process.run(connect()).await, "q", options.clone()).unwrap();
        let scene = Scene {
            network,
            server,
            queue,
            options,
            begun: Arc::default(),
            reports: Arc::default(),
        };
        Box::pin(process.run(scenario(&scene))).await;
        scene.server.assert_faults_fired();
    });
}

async fn connect() -> Session {
    Box::pin(Session::connect("redis://server/")).await.unwrap()
}

/// Fails for jobs that end with `?`, gives up on `!`, and takes a minute for `…`.
async fn obey(job: Delivery) -> Result<(), Failure> {
    match str::from_utf8(job.payload())?.chars().next_back() {
        Some('?') => return Err("not now".into()),
        Some('!') => return Err(Failure::permanent("never")),
        Some('…') => sleep(MINUTE).await,
        _ => {}
    }
    Ok(())
}

async fn succeed(_: Delivery) -> Result<(), Failure> {
    Ok(())
}

impl Scene {
    /// Pushes each word to the key that is its first letter.
    async fn push(&self, jobs: &str) {
        for job in jobs.split_whitespace() {
            self.queue.push(&job[..1], job).await.unwrap();
        }
    }

    /// Starts a process that works.
    async fn worker<F>(
        &self,
        slots: usize,
        handler: impl FnOnce(Delivery) -> F + Clone + Send + 'static,
    ) -> Worker
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let process = Process::new(&format!("worker {}", self.server.accepted()), &self.network);
        let session = process.run(connect()).await;
        let (begun, reports) = (self.begun.clone(), self.reports.clone());
        let queue = JobQueue::with_options(&session, "q", self.options.clone()).unwrap();
        let queue = queue.on_error(move |error| reports.lock().unwrap().push(error.to_string()));
        let handler = move |job: Delivery| {
            begun
                .lock()
                .unwrap()
                .push((String::from_utf8_lossy(job.payload()).into(), Instant::now()));
            handler(job)
        };
        let (own, working) = (process.clone(), queue.clone());
        let work =
            tokio::spawn(async move { own.run(working.work(slots, handler)).await.unwrap() });
        Worker { process, session, queue, work }
    }

    fn kill(&self, worker: &Worker) {
        worker.process.kill();
        self.server.cut_process(worker.process.name());
    }

    /// Sleeps, and returns the jobs that have begun since the last call.
    async fn begun_after(&self, span: std::time::Duration) -> String {
        sleep(span).await;
        Vec::from_iter(self.begun.lock().unwrap().drain(..).map(|(job, _)| job)).join(" ")
    }

    fn reported(&self, text: &str) -> usize {
        self.reports.lock().unwrap().iter().filter(|report| report.contains(text)).count()
    }

    async fn first(&self, key: &str) -> StoredJob {
        self.queue.first_job(key).await.unwrap().unwrap()
    }

    /// I17: an empty queue has only keys that expire.
    #[track_caller]
    fn assert_empty(&self) {
        let lasting = Vec::from_iter(
            self.server.snapshot().into_iter().filter(|(_, item)| item.expires_ms.is_none()),
        );
        assert!(lasting.is_empty(), "{lasting:?}");
    }
}
