//! A deployment replaces processes that share a semaphore.

use std::collections::VecDeque;

use leasehold::Semaphore;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::units::SECOND;
use leasehold_tests::{Server, Worker, eventually};

const WORKER: &str = env!("CARGO_BIN_EXE_permit_worker");

/// How many jobs are unfinished at a time. It is more than any limit, so some always wait.
const LOAD: usize = 10;

/// Processes with jobs. Each job holds its permit until the test finishes it, so nothing depends on speed.
struct Fleet {
    server: Server,
    observer: Semaphore,
    workers: Vec<Worker>,
    /// The workers that get new jobs.
    serving: Vec<usize>,
    /// The unfinished jobs and their workers, in the order of their submission.
    jobs: VecDeque<(usize, usize)>,
    submitted: usize,
    /// How many of the first jobs should have a permit, and under which limit.
    running: usize,
    limit: usize,
}

impl Fleet {
    /// Starts a process and gives it a job.
    async fn start_worker(&mut self, number: usize) {
        let name = format!("{number}:vendor");
        self.workers.push(Worker::start(WORKER, &self.server.url(), &name, 60 * SECOND).await);
        self.serving.push(self.workers.len() - 1);
        self.limit = self.limit.min(number);
        self.submit(self.workers.len() - 1).await;
    }

    async fn submit(&mut self, worker: usize) {
        self.submitted += 1;
        self.workers[worker].send(&format!("submit {}", self.submitted));
        self.jobs.push_back((self.submitted, worker));
        eventually(TIMEOUT, "the job has reached Redis", async || {
            let usage = self.observer.usage().await.expect("an answer");
            u64::from(usage.used) + usage.waiting == self.jobs.len() as u64
        })
        .await;
        self.check().await;
    }

    /// Finishes the oldest job, and submits new ones.
    async fn turn(&mut self) {
        let (job, worker) = self.jobs.pop_front().expect("there is load");
        assert_eq!(self.workers[worker].ask(&format!("finish {job}")).await, "ok");
        self.running -= 1;
        self.check().await;
        while self.jobs.len() < LOAD {
            self.submit(self.serving[self.submitted % self.serving.len()]).await;
        }
    }

    /// Checks that the oldest jobs run, and that permits were granted up to the limit and no further.
    async fn check(&mut self) {
        self.running = self.running.max(self.limit.min(self.jobs.len()));
        let usage = self.observer.usage().await.expect("an answer");
        assert_eq!((usage.limit as usize, usage.used as usize), (self.limit, self.running));
        for (place, (job, worker)) in self.jobs.iter().enumerate() {
            let (worker, expected) = (&mut self.workers[*worker], place < self.running);
            let agrees = async || worker.ask(&format!("holds {job}")).await == expected.to_string();
            eventually(TIMEOUT, &format!("job {job} holds a permit: {expected}"), agrees).await;
        }
    }
}

/// I14, I22: as in a rolling update, a new process starts, and then an old one finishes its jobs and is stopped.
#[tokio::test]
async fn rollout_lowers_the_limit_and_keeps_the_order() {
    let server = Server::start();
    let observer = Semaphore::new(&session(&server.url()).await, "vendor", 99).unwrap();
    let (workers, serving, jobs) = Default::default();
    let mut fleet =
        Fleet { server, observer, workers, serving, jobs, submitted: 0, running: 0, limit: 99 };
    for _ in 0..3 {
        fleet.start_worker(6).await;
    }
    for _ in 0..LOAD {
        fleet.turn().await;
    }
    assert_eq!(fleet.running, 6);
    for _ in 0..3 {
        fleet.start_worker(2).await;
        let old = fleet.serving.remove(0);
        while fleet.jobs.iter().any(|(_, worker)| *worker == old) {
            fleet.turn().await;
        }
        fleet.workers[old].kill();
    }
    for _ in 0..LOAD {
        fleet.turn().await;
    }
    assert_eq!(fleet.running, 2);
}
