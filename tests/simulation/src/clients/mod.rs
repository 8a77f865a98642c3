//! Simulated users of each primitive.

mod any_queue;
mod arrivals;
mod blocking;
mod distant;
mod drain;
mod equal;
mod exclusive;
mod hold;
mod job_queue;
mod keeper;
mod kept_turn;
mod latch;
mod leader;
mod multi_lock;
mod neighbour;
mod new_locks;
mod passing;
mod passing_permits;
mod quorum_lock;
mod request;
mod rwlock;
mod semaphore;

use std::task::Poll;
use std::time::Duration;

use leasehold_fair_lock::FairLock;
use leasehold_mutex::Mutex;
use leasehold_runtime::{Event, Session};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::log::log;
use crate::primitive::Primitive;
use crate::process::Process;
use crate::promises::Promise;
use crate::world::World;
pub(crate) use distant::DISTANT;
pub(crate) use keeper::{KEEPER, run_keeper};

/// On average, one of this many requests is a burst.
const REQUESTS_PER_BURST: u32 = 1_000;

/// On average, one of this many requests for a mutex lets several tasks pass it on.
const REQUESTS_PER_PASSING: u32 = 20;

/// On average, one of this many requests for a fair lock is followed by many acquires of one task.
const REQUESTS_PER_SUBMISSION: u32 = 100;

/// On average, a client blocks its runtime after one of this many requests.
const REQUESTS_PER_BLOCK: u32 = 1_000;

/// On average, one of this many requests for a fair lock keeps its turn, and is awaited late.
const REQUESTS_PER_KEPT_TURN: u32 = 20;

/// On average, a client drains its session after one of this many requests, if no other task uses it.
const REQUESTS_PER_DRAIN: u32 = 40;

/// One of this many clients also has a task that keeps acquiring new locks.
const CLIENTS_PER_NEW_LOCKS: u32 = 8;

/// A user of locks. Each client is a separate process.
#[derive(Debug)]
pub(crate) struct Client {
    world: World,
    process: Process,
    /// The labels of its requests begin with this name.
    name: String,
    /// One session for each server.
    sessions: Vec<Session>,
    random: fastrand::Rng,
    attempts: u32,
    until: Instant,
}

impl Client {
    /// Uses the lock until a given time and then shuts down.
    pub(crate) async fn run(world: World, process: Process, seed: u64, until: Instant) {
        let mut sessions = Vec::new();
        for number in 0..world.deployment.sessions() {
            sessions.push(process.run_in_thread(connect(&world, &process, number)).await);
        }
        let mut client = Self { sessions, ..Self::new(world, process, seed, until) };
        if let Some(overload) = client.world.overload {
            return client.offer_load(overload).await;
        }
        let has_peers = client.world.cluster().is_some() || client.world.replicated().is_some();
        let mut others = JoinSet::new();
        if has_peers && client.one_in(3) {
            let neighbour = client.fork(format!("{} (other locks)", client.name));
            client.spawn(&mut others, neighbour.use_other_locks());
        }
        if client.one_in(CLIENTS_PER_NEW_LOCKS) {
            let neighbour = client.fork(format!("{} (new locks)", client.name));
            client.spawn(&mut others, neighbour.use_new_locks());
        }
        client.use_lock(others.is_empty()).await;
        others.join_all().await;
        client.shut_down().await;
    }

    /// Returns a client that has no session yet.
    fn new(world: World, process: Process, seed: u64, until: Instant) -> Self {
        let (name, random) = (process.name().to_owned(), fastrand::Rng::with_seed(seed));
        Self { world, process, name, sessions: Vec::new(), random, attempts: 0, until }
    }

    async fn use_lock(&mut self, owns_session: bool) {
        if self.world.primitive == Primitive::JobQueue {
            return Box::pin(self.work_and_push(owns_session)).await;
        }
        let drains = owns_session
            && matches!(
                self.world.primitive,
                Primitive::Mutex
                    | Primitive::FairLock
                    | Primitive::RwLock
                    | Primitive::Semaphore
                    | Primitive::MultiLock
            );
        // With several servers, a call may be redirected at any time, and then loses its place in the order.
        let is_alone = self.world.deployment.servers().len() == 1;
        let submits = self.world.primitive == Primitive::FairLock && is_alone;
        if submits && self.one_in(8) {
            self.submit_jobs().await;
        }
        while Instant::now() < self.until {
            if self.one_in(REQUESTS_PER_BURST) {
                self.start_burst().await;
            }
            if self.world.primitive == Primitive::MultiLock && self.one_in(20) {
                self.use_new_multi_lock().await;
            }
            self.use_once().await;
            if submits && self.one_in(REQUESTS_PER_SUBMISSION) {
                self.submit_jobs().await;
            }
            if self.one_in(REQUESTS_PER_BLOCK) {
                self.drop_request_and_block().await;
            }
            if drains && self.one_in(REQUESTS_PER_DRAIN) {
                self.drain_and_reconnect().await;
            }
            if self.one_in(3) {
                self.pause(3_000).await;
            }
        }
    }

    async fn use_once(&mut self) {
        match self.world.primitive {
            Primitive::Mutex => {
                if self.one_in(REQUESTS_PER_PASSING) {
                    self.pass_mutex().await;
                } else {
                    self.use_exclusively::<Mutex>().await;
                }
            }
            Primitive::FairLock => {
                if self.one_in(REQUESTS_PER_KEPT_TURN) {
                    self.await_place_late().await;
                } else {
                    self.use_exclusively::<FairLock>().await;
                }
            }
            Primitive::RwLock => self.use_rwlock().await,
            Primitive::Semaphore => self.use_semaphore().await,
            Primitive::Latch => self.use_latch().await,
            Primitive::MultiLock => self.use_multi_lock().await,
            Primitive::QuorumLock => self.use_quorum_lock().await,
            Primitive::Role => self.use_role().await,
            Primitive::Job => self.use_job().await,
            Primitive::JobQueue => self.use_queue().await,
        }
    }

    /// Starts many tasks in this process that use the lock at the same time.
    async fn start_burst(&mut self) {
        let (burst, count) = (self.next_label(), self.random.usize(100..400));
        let use_once = |mut task: Self| async move { task.use_once().await };
        self.start_tasks(&burst, count, use_once).await;
    }

    /// Runs tasks of this process until they end. Each gets a client of its own.
    async fn start_tasks<F>(&mut self, name: &str, count: usize, run: impl Fn(Self) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        log!(self.world, "{name}: starts {count} tasks at once");
        let mut tasks = JoinSet::new();
        for number in 1..=count {
            let task = run(self.fork(format!("{name}, task {number}")));
            self.spawn(&mut tasks, task);
        }
        tasks.join_all().await;
    }

    fn spawn(&self, tasks: &mut JoinSet<()>, task: impl Future<Output = ()> + Send + 'static) {
        let process = self.process.clone();
        tasks.spawn(async move { process.run(task).await });
    }

    /// Returns a client for another task of this process.
    fn fork(&mut self, name: String) -> Self {
        Self {
            world: self.world.clone(),
            process: self.process.clone(),
            name,
            sessions: self.sessions.clone(),
            random: self.random.fork(),
            attempts: 0,
            until: self.until,
        }
    }

    /// Returns the label of the next request.
    fn next_label(&mut self) -> String {
        self.attempts += 1;
        let label = format!("{} #{}", self.name, self.attempts);
        self.world.checker.request_begins(&label);
        label
    }

    async fn shut_down(self) {
        let Self { world, process, sessions, .. } = self;
        log!(world, "{} shuts down", process.name());
        for session in sessions {
            let error = session.shutdown(Duration::from_secs(20)).await.err();
            let problem = |error| format!("the shutdown of {} fails: {error}", process.name());
            world.checker.case(Promise::ClientsEnd).fails_with(error.map(problem));
        }
    }

    /// Sleeps for a random time.
    async fn pause(&mut self, longest_ms: u64) {
        sleep(self.up_to(longest_ms)).await;
    }

    fn up_to(&mut self, longest_ms: u64) -> Duration {
        Duration::from_millis(self.random.u64(0..longest_ms))
    }

    fn part_of(&mut self, span: Duration) -> Duration {
        span.mul_f64(self.random.f64())
    }

    /// Picks one of these numbers of milliseconds.
    fn one_of(&mut self, all_ms: &[u64]) -> Duration {
        Duration::from_millis(*self.random.choice(all_ms).expect("the list is not empty"))
    }

    /// Picks one of these leases, as far as it is allowed.
    fn lease_of(&mut self, all_ms: &[u64]) -> Duration {
        let lease = self.one_of(all_ms);
        self.world.allowed(lease)
    }

    /// Picks one of these numbers of milliseconds. In a busy run it is always `busy_ms`.
    fn one_of_or_busy(&mut self, all_ms: &[u64], busy_ms: u64) -> Duration {
        self.one_of(if self.world.is_busy { std::slice::from_ref(&busy_ms) } else { all_ms })
    }

    fn one_in(&mut self, chances: u32) -> bool {
        self.random.u32(0..chances) == 0
    }

    /// Runs a future, but sometimes drops it before it ends: after a random time, or at one of its first awaits.
    async fn run_or_drop<F: Future>(&mut self, future: F) -> Option<F::Output> {
        match self.random.u32(0..20) {
            0 => timeout(self.up_to(3_000), future).await.ok(),
            1 => drop_after(self.random.u32(1..10), future).await,
            _ => Some(future.await),
        }
    }
}

/// Polls a future at most `polls` times and then drops it. Returns `None` if it has not ended by then.
pub async fn drop_after<F: Future>(mut polls: u32, future: F) -> Option<F::Output> {
    let mut future = Box::pin(future);
    std::future::poll_fn(|context| {
        polls -= 1;
        match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if polls == 0 => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

async fn connect(world: &World, process: &Process, number: usize) -> Session {
    loop {
        let (listener, name) = (world.clone(), process.name().to_owned());
        let mut builder = world.session(process, number);
        if world.forgets_tokens && name != "client 2" {
            builder = builder.fence_memory(Duration::ZERO);
        }
        let builder = builder.on_event(move |event: &Event| {
            log!(listener, "{name} reports: {event:?}");
            if matches!(event, Event::Connected) {
                listener.checker.connected(&name);
            }
            listener.user_log.write();
        });
        if world.connects_lazily {
            return builder.connect_lazy().expect("legal options");
        }
        if let Ok(session) = builder.connect().await {
            return session;
        }
        sleep(Duration::from_millis(500)).await;
    }
}
