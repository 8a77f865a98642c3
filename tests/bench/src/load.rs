//! A load: tasks of one process that use locks, and what that costs.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cpu_time::ProcessTime;
use futures_util::future::{FutureExt, LocalBoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::server::{Meter, Usage};

/// How many locks leasehold has reported as lost.
pub static LOST: AtomicUsize = AtomicUsize::new(0);

/// A lock with a name.
pub trait Lock: Send + Sync + 'static {
    /// What the locks of a process share: a connection, a pool or a session.
    type Client: Send + Sync;

    /// The commands that this client sends. Others are counted too, if scripts run them.
    const COMMANDS: &[&str] = &["set", "eval", "evalsha"];

    async fn connect(url: &str) -> Self::Client;

    fn new(client: &Self::Client, name: &str) -> Self;

    /// Waits for the lock, does the work, and releases the lock.
    fn hold(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send;
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Load {
    /// A part of the names of the locks, different in each run.
    pub id: usize,
    /// Where the locks connect to: a server, a proxy, or the masters of a cluster.
    pub url: String,
    /// The servers themselves.
    pub servers: Vec<String>,
    pub tasks: usize,
    /// How many connections or sessions the tasks share, at least one.
    pub clients: usize,
    /// How many locks the tasks share.
    pub names: usize,
    pub work: Work,
    /// Requests per second, for the loads of `service/limit.rs`.
    pub rate: u32,
    /// How many more tasks hold the first lock throughout.
    pub holders: usize,
    /// How long this is measured, after all tasks have had time to begin.
    pub window: Duration,
    /// Whether everybody releases at the end. Otherwise the process just ends.
    pub release: bool,
    /// If this is not zero, the tasks use this many names, each of them once. Then the load ends.
    pub new_names: usize,
    /// Replaces the tasks of this file with a load of `coordination.rs`.
    pub scenario: Option<Scenario>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Scenario {
    FanIn { waiters: usize },
    Transfers,
    Deposits { has_frozen_server: bool },
    Readers,
}

/// What a task does with its lock.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub enum Work {
    /// Releases it at once, and begins again.
    #[default]
    Nothing,
    /// The same, but it holds the lock for this time.
    For(Duration),
    /// The same, but after its release it waits until another task has the lock.
    InTurn(Duration),
    UntilTheEnd,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    pub window: Duration,
    /// How often each task has acquired its lock.
    pub acquired: Vec<u32>,
    /// From the call of `release` until another task had the lock, with [`Work::InTurn`].
    pub hand_overs: Vec<Duration>,
    /// Of HTTP requests, or of the waits for a limit.
    pub latencies: Vec<Duration>,
    pub longest_wait: Duration,
    /// How long all tasks together have held their locks, with [`Work::For`].
    pub held: Duration,
    pub lost: usize,
    /// The CPU time of this process during the window.
    pub cpu: Duration,
    /// What the server did while the tasks began, during the window, and while they released their locks.
    pub begin: Usage,
    pub during: Usage,
    pub end: Usage,
}

/// What is known of a task.
#[derive(Debug, Default)]
struct Record {
    acquired: u32,
    waiting_since: Option<Instant>,
    longest_wait: Duration,
    held: Duration,
    hand_overs: Vec<Duration>,
}

/// The last holder of a lock.
#[derive(Debug, Clone, Copy, Default)]
struct Holder {
    task: Option<usize>,
    /// When it called `release`.
    released: Option<Instant>,
}

struct Task<L> {
    number: usize,
    lock: L,
    work: Work,
    record: Arc<Mutex<Record>>,
    holder: Arc<watch::Sender<Holder>>,
    ended: watch::Receiver<bool>,
}

impl Load {
    /// Puts this load on locks of one kind. Boxed futures shorten the build.
    pub fn run<L: Lock>(&self) -> LocalBoxFuture<'_, Sample> {
        match self.new_names {
            0 => Box::pin(self.use_same_names::<L>()),
            _ => Box::pin(self.use_new_names::<L>()),
        }
    }

    async fn use_same_names<L: Lock>(&self) -> Sample {
        let mut meter = Meter::connect(&self.servers, L::COMMANDS).await;
        let mut clients = Vec::new();
        for _ in 0..self.clients.max(1) {
            clients.push(L::connect(&self.url).await);
        }
        for client in &clients {
            // The first use loads the scripts.
            L::new(client, &format!("process {}", std::process::id())).hold(async {}).await;
        }
        meter.end_phase().await;
        let (end, ended) = watch::channel(false);
        let tasks: Vec<Task<L>> = self.tasks(&clients, &ended);
        let records: Vec<_> = tasks.iter().map(|task| task.record.clone()).collect();
        let mut running = JoinSet::new();
        for (number, task) in tasks.into_iter().enumerate() {
            // Boxed, so that the compiler generates the code of tokio's tasks only once.
            let task: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(task.run());
            running.spawn(task);
            if number % 1000 == 999 {
                self.wait_for(&records[number]).await;
            }
        }
        self.settle(&meter).await;
        let begin = meter.end_phase().await;
        let mut sample = self.observe(&records).await;
        (sample.begin, sample.during) = (begin, meter.end_phase().await);
        if self.release {
            end.send_replace(true);
            running.join_all().await;
        }
        sample.end = meter.end_phase().await;
        sample
    }

    async fn use_new_names<L: Lock>(&self) -> Sample {
        let mut meter = Meter::connect(&self.servers, L::COMMANDS).await;
        let client = L::connect(&self.url).await;
        // Opening a session stores the server's grace marker, which belongs to no name.
        let keys_before = meter.end_phase().await.keys;
        let task = async |first| {
            let mut acquired = 0;
            for number in (first..self.new_names).step_by(self.tasks) {
                L::new(&client, &format!("order:{number}")).hold(async {}).await;
                acquired += 1;
            }
            acquired
        };
        let acquired = join_all((0..self.tasks).map(|first| task(first).boxed_local())).await;
        // Redis removes expired keys in the background.
        tokio::time::sleep(self.window).await;
        let mut during = meter.end_phase().await;
        during.keys -= keys_before;
        Sample { acquired, during, ..Sample::default() }
    }

    /// Waits until a task has its lock, unless it has to queue. If 100,000 tasks began at once, the first locks would
    /// expire before the last ones are acquired.
    async fn wait_for(&self, task: &Mutex<Record>) {
        let has_lock = || task.lock().expect("no panic").acquired > 0;
        while self.names == self.tasks && !has_lock() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Neighbours share a lock, but not a client if there are several.
    fn tasks<L: Lock>(&self, clients: &[L::Client], ended: &watch::Receiver<bool>) -> Vec<Task<L>> {
        let holders: Vec<Arc<watch::Sender<Holder>>> =
            (0..self.names).map(|_| Arc::default()).collect();
        let task = |number| {
            let (name, work) = if number < self.tasks {
                (number * self.names / self.tasks, self.work)
            } else {
                (0, Work::UntilTheEnd)
            };
            Task {
                number,
                lock: L::new(&clients[number % clients.len()], &format!("{} {name}", self.id)),
                work,
                record: Arc::default(),
                holder: holders[name].clone(),
                ended: ended.clone(),
            }
        };
        (0..self.tasks + self.holders).map(task).collect()
    }

    /// Gives all tasks time to begin. If many of them queue, this waits until the server has little to do, or until
    /// that has taken too long, because waiters of this kind ask again and again.
    async fn settle(&self, meter: &Meter) {
        let queues = matches!(self.work, Work::For(_) | Work::UntilTheEnd);
        let mut before = f64::NEG_INFINITY;
        for _ in 0..if queues { 5 + self.tasks / 1000 } else { 1 } {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let commands = meter.commands().await;
            if commands - before < 5.0 {
                return;
            }
            before = commands;
        }
    }

    async fn observe(&self, records: &[Arc<Mutex<Record>>]) -> Sample {
        for record in records {
            record.lock().expect("no panic").begin();
        }
        let (clock, cpu) = (Instant::now(), ProcessTime::now());
        tokio::time::sleep(self.window).await;
        let (window, cpu) = (clock.elapsed(), cpu.elapsed());
        let mut sample = Sample { window, cpu, ..Sample::default() };
        for record in records {
            record.lock().expect("no panic").add_to(&mut sample);
        }
        sample.lost = LOST.load(Ordering::Relaxed);
        sample
    }
}

impl<L: Lock> Task<L> {
    async fn run(self) {
        while !*self.ended.borrow() {
            self.record.lock().expect("no panic").waiting_since = Some(Instant::now());
            self.lock.hold(self.work()).await;
            if matches!(self.work, Work::InTurn(_)) {
                let mut holder = self.holder.subscribe();
                holder.wait_for(|last| last.task != Some(self.number)).await.expect("a sender");
            }
        }
    }

    /// What the task does while it holds the lock.
    fn work(&self) -> impl Future<Output = ()> + Send + 'static {
        let (task, work, mut ended) = (Some(self.number), self.work, self.ended.clone());
        let (record, holder) = (self.record.clone(), self.holder.clone());
        async move {
            record.lock().expect("no panic").acquire();
            match work {
                Work::Nothing => {}
                Work::For(time) => {
                    let since = Instant::now();
                    tokio::time::sleep(time).await;
                    record.lock().expect("no panic").held += since.elapsed();
                }
                Work::InTurn(time) => {
                    let last = holder.send_replace(Holder { task, released: None });
                    let hand_over = last.released.map(|at| at.elapsed());
                    record.lock().expect("no panic").hand_overs.extend(hand_over);
                    tokio::time::sleep(time).await;
                    holder.send_replace(Holder { task, released: Some(Instant::now()) });
                }
                Work::UntilTheEnd => drop(ended.wait_for(|ended| *ended).await.expect("a sender")),
            }
        }
    }
}

impl Record {
    /// Forgets what was before, except that the task may still be waiting.
    fn begin(&mut self) {
        *self = Self { waiting_since: self.waiting_since, ..Self::default() };
    }

    fn acquire(&mut self) {
        self.acquired += 1;
        self.longest_wait = self.longest_wait();
        self.waiting_since = None;
    }

    fn longest_wait(&self) -> Duration {
        let waiting = self.waiting_since.map(|since| since.elapsed());
        self.longest_wait.max(waiting.unwrap_or_default())
    }

    fn add_to(&mut self, sample: &mut Sample) {
        sample.acquired.push(self.acquired);
        sample.held += self.held;
        sample.hand_overs.append(&mut self.hand_overs);
        sample.longest_wait = sample.longest_wait.max(self.longest_wait());
    }
}

impl Sample {
    /// Adds the tasks of another process with the same load. What the server did is the same for both.
    pub fn add(&mut self, other: Self) {
        let (acquired, hand_overs) =
            (std::mem::take(&mut self.acquired), std::mem::take(&mut self.hand_overs));
        let longest_wait = self.longest_wait.max(other.longest_wait);
        *self = Self { longest_wait, held: self.held + other.held, ..other };
        self.acquired.extend(acquired);
        self.hand_overs.extend(hand_overs);
    }
}
