//! Pushes jobs, runs them, and acts as their operator.

use std::sync::Arc;
use std::time::Duration;

use leasehold_queue::{Delivery, Failure, JobQueue, PushError, QueueOptions};
use tokio::time::{Instant, sleep, timeout};

use super::any_queue::AnyQueue;
use super::{Client, connect};
use crate::checker::Hold;
use crate::log::log;
use crate::shared::Shared;
use crate::world::World;

const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const SECOND: Duration = Duration::from_secs(1);

/// Enough for the longest lease to end, and for a full queue of short jobs.
const TIME_TO_EMPTY: Duration = Duration::from_secs(90);

impl Hold for Delivery {
    fn is_held(&self) -> bool {
        !self.is_cancelled()
    }
}

impl Client {
    /// From time to time, drops its worker, and perhaps replaces its session as a deployment does.
    pub(super) async fn work_and_push(&mut self, owns_session: bool) {
        while Instant::now() < self.until {
            let end = self.until.min(Instant::now() + self.up_to(20_000));
            let work = self.worker(20);
            let push = async {
                while Instant::now() < end {
                    self.use_queue().await;
                    let pause = self.one_of(&[1, 1, 100, 1_000]);
                    sleep(pause).await;
                }
            };
            tokio::select! {
                biased;
                () = work => {}
                () = push => {}
            }
            if owns_session && self.random.bool() {
                let within = self.one_of(&[0, 100, 5_000]);
                let session = &self.sessions[0];
                let is_clean = match self.random.bool() {
                    true => session.drain(within).await.is_ok(),
                    false => session.shutdown(within).await.is_ok(),
                };
                log!(
                    self.world,
                    "{} has stopped its session within {within:?}: {is_clean}",
                    self.name
                );
                self.world.checker.reconnects(self.process.name());
                self.sessions[0] =
                    self.process.run_in_thread(connect(&self.world, &self.process, 0)).await;
            }
        }
    }

    pub(super) async fn use_queue(&mut self) {
        let queue = self.queue();
        let key = KEYS[self.random.usize(..KEYS.len())];
        let queue = queue.of(key);
        match self.random.u32(0..40) {
            0 => drop(queue.pause(SECOND).await),
            1 | 2 => drop(queue.resume().await),
            3..=5 => drop(queue.retry_all().await),
            6 => {
                let Ok(guard) = queue.lock(key).expect("a legal key").acquire().await else {
                    return;
                };
                let guard: Arc<dyn Hold> = Arc::new(guard);
                self.world.checker.key_locked(key, &self.name, Arc::downgrade(&guard));
                self.pause(1_000).await;
            }
            // These pushes travel together.
            7 => {
                let name = self.next_label();
                let push = |mut task: Self| async move {
                    let queue = task.queue();
                    task.push(queue.of(key), key).await;
                };
                self.start_tasks(&name, 6, push).await;
            }
            _ => self.push(queue, key).await,
        }
    }

    /// After all other clients have ended, a worker whose jobs never fail has to empty the queue.
    pub(crate) async fn empty_queue(world: World, seed: u64) {
        let process = world.start_process();
        let mut client = Self::new(world.clone(), process.clone(), seed, Instant::now());
        client.sessions.push(process.run_in_thread(connect(&world, &process, 0)).await);
        let empty = async {
            let queue = client.queue();
            let repair = async {
                for queue in queue.all() {
                    while !queue.status().await.is_ok_and(|status| status.jobs == 0) {
                        drop(queue.retry_all().await);
                        sleep(SECOND).await;
                    }
                }
            };
            tokio::select! {
                biased;
                () = client.worker(0) => {}
                _ = timeout(TIME_TO_EMPTY + world.checker.clock_set_back_by(), repair) => {}
            }
            world.read(|data, _| world.checker.queue_ended(data.lasting_keys().next()));
            client.shut_down().await;
        };
        process.run(Box::pin(empty)).await;
    }

    fn queue(&mut self) -> AnyQueue {
        let lease = self.lease_of(&[500, 2_000, 30_000]);
        let options =
            QueueOptions::default().attempts(2).backoff(SECOND / 10, SECOND).max_backlog(50_000);
        let options =
            self.world.queue_replicas.map_or(options.clone(), |it| options.wait_replicas(it, None));
        let (world, name) = (self.world.clone(), self.name.clone());
        AnyQueue::new(
            &self.sessions[0],
            self.world.partitions,
            options.lease(lease),
            move |error| {
                log!(world, "{name} reports: {error}");
                world.user_log.write();
            },
        )
    }

    /// A push with an id is repeated while its outcome is unknown.
    async fn push(&mut self, queue: &JobQueue, key: &str) {
        let label = self.next_label();
        self.world.checker.push_begins(key, &label);
        let has_id = self.random.bool();
        for round in 0..if has_id { 3 } else { 1 } {
            let push = async {
                if has_id {
                    queue.push_once(key, &label, &label).await.map(drop)
                } else {
                    queue.push(key, &label).await
                }
            };
            let pushed = self.run_or_drop(push).await;
            log!(self.world, "{label}: is pushed to {key}: {pushed:?}");
            match pushed {
                Some(Ok(())) => return self.world.checker.push_ended(key, &label, true),
                None | Some(Err(PushError::Unknown { .. })) => {}
                Some(Err(_)) if round == 0 => {
                    return self.world.checker.push_ended(key, &label, false);
                }
                Some(Err(_)) => {}
            }
        }
    }

    /// A worker, of whose runs this many in a hundred are slow or fail.
    fn worker(&mut self, trouble_percent: u32) -> impl Future<Output = ()> + use<> {
        let (queue, slots) = (self.queue(), self.random.usize(1..4));
        let (world, name, random) =
            (self.world.clone(), self.name.clone(), Shared::new(self.random.fork()));
        let handler = move |job| {
            let mut random = random.lock();
            run(world, name, job, (random.u32(0..100) < trouble_percent).then(|| random.fork()))
        };
        queue.work(slots, handler)
    }
}

async fn run(
    world: World,
    worker: String,
    job: Delivery,
    trouble: Option<fastrand::Rng>,
) -> Result<(), Failure> {
    let label = String::from_utf8_lossy(job.payload()).into_owned();
    log!(world, "{label}: runs in {worker} under {}: {job:?}", job.fencing_token());
    let job = Arc::new(job);
    let hold = Arc::downgrade(&job);
    world.checker.key_locked(job.key(), &label, hold);
    world.checker.job_begins(&label, &job);
    sleep(Duration::from_millis(5)).await;
    if let Some(mut random) = trouble {
        let span = Duration::from_millis(random.u64(0..2_000));
        match random.u32(0..5) {
            0 => sleep(span).await,
            // As blocking work does, a task keeps the job after the handler has ended.
            1 => drop(tokio::spawn(async move {
                sleep(span / 4).await;
                drop(job);
            })),
            2 if span.as_millis().is_multiple_of(2) => return Err(Failure::not_yet(span / 4)),
            2 => return Err(Failure::retry_after(span / 4, "later")),
            _ => {
                world.checker.job_fails(&label);
                return Err("it fails".into());
            }
        }
    }
    log!(world, "{label}: succeeds");
    world.checker.job_succeeds(&label);
    Ok(())
}
