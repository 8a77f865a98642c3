//! Counts the scripts that fleets of 10 to 1,000 sessions make Redis run. Each session stands for one process.
//! The times of holds and jobs vary by half.
//!
//! The guide's figure for periodic jobs is not measured here. It is from three sessions that each had the same 5,000 periodic
//! jobs, all due at one tick, on about one core of a 2 GHz Xeon, with Redis 7.0 on the same machine.

pub mod restart;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use leasehold::{AcquireError, JobQueue, LockOptions, Mutex, Role, Semaphore, Session};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use crate::Result;
use crate::selection::Selection;
use crate::server::{self, Meter, PERSISTENT, Server};
use crate::table::Table;

pub const SCRIPTS: &str = "Scripts per second of a fleet";
const SERVED: &str = "Grants or jobs per second of that fleet";

pub const LARGEST: &str = "1,000 sessions";
const SIZES: [(&str, u32); 3] = [("10 sessions", 10), ("100 sessions", 100), (LARGEST, 1000)];

const LOADS: [(&str, Load); 6] = [
    ("idle", Load::Idle),
    ("a limit", Load::Limit),
    ("a rate limit", Load::RateLimit),
    ("a mutex", Load::Mutex),
    ("a role", Load::Role),
    ("a queue", Load::Queue),
];

const SECOND: Duration = Duration::from_secs(1);

/// The sessions begin their load within this time, and it runs as long again before it is measured.
const WARM_UP: Duration = Duration::from_secs(4);

/// Each session sends one heartbeat in this time.
const WINDOW: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq)]
enum Load {
    Idle,
    /// The sessions share 100 requests a second, which hold one of 50 permits for 200 ms.
    Limit,
    /// All keep waiting for one of 50 permits with a `hold_at_least` of 1 s.
    RateLimit,
    /// All keep waiting for it, and hold it for 50 ms.
    Mutex,
    /// One leads, and the others stand by.
    Role,
    /// All have a worker with 16 slots, and share 20 jobs a second, which take 50 ms.
    Queue,
}

/// Measures the selected rows.
pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let text = selection.text();
    let mut table = Table::new(server::busy_machine()? + ".");
    let matches = |row: &str| text.split('|').any(|part| row.contains(part));
    for (row, load) in LOADS.into_iter().filter(|(row, _)| matches(row)) {
        for (column, size) in SIZES {
            if selection.skips([SCRIPTS, row, column]) {
                continue;
            }
            eprintln!("{row}, {column}");
            let [scripts, served] = rates(load, size).await?;
            table.add([SCRIPTS, row, column], scripts);
            if !matches!(load, Load::Idle | Load::Role) {
                table.add([SERVED, row, column], served);
            }
        }
    }
    for settings in restart::Settings::ALL.into_iter().filter(|it| matches(it.row())) {
        table.add([restart::SECTION, settings.row(), LARGEST], restart::seconds(settings)?);
    }
    if table.cells.is_empty() { Err(format!("no row contains {text:?}").into()) } else { Ok(table) }
}

/// Returns the scripts and the served requests per second.
async fn rates(load: Load, size: u32) -> Result<[f64; 2]> {
    let server = Server::start(if load == Load::Queue { PERSISTENT } else { &[] }).await;
    let served = Arc::new(AtomicU32::new(0));
    let mut sessions = Vec::new();
    for _ in 0..size {
        sessions.push(Session::connect(&server.url()).await?);
    }
    let mut tasks = JoinSet::new();
    let mut pace = interval(WARM_UP / size);
    for session in &sessions {
        let member = Member { session: session.clone(), served: served.clone() };
        tasks.spawn(async move { member.run(load, size).await.expect("a healthy server") });
        pace.tick().await;
    }
    if load == Load::Queue {
        tasks.spawn(produce(JobQueue::new(&sessions[0], "jobs")?));
    }
    sleep(WARM_UP).await;

    let meter = Meter::connect(&[server.url()], &["evalsha", "eval"]).await;
    let began = Instant::now();
    served.store(0, Ordering::Relaxed);
    sleep(WINDOW).await;
    let counts = [meter.commands().await, served.load(Ordering::Relaxed).into()];
    let rates = counts.map(|count| count / began.elapsed().as_secs_f64());

    tasks.shutdown().await;
    join_all(sessions.iter().map(|session| session.shutdown(5 * SECOND))).await;
    Ok(rates)
}

/// Pushes 20 jobs a second, each to a key of its own.
async fn produce(queue: JobQueue) {
    let mut pace = interval(SECOND / 20);
    for key in 0..u64::MAX {
        pace.tick().await;
        queue.push(&key.to_string(), "").await.expect("room for the job");
    }
}

#[derive(Clone)]
struct Member {
    session: Session,
    served: Arc<AtomicU32>,
}

impl Member {
    async fn run(self, load: Load, size: u32) -> Result<()> {
        let session = &self.session.clone();
        let patient = LockOptions::default().wait_forever();
        match load {
            Load::Idle => Ok(()),
            Load::Limit => {
                let limit = Semaphore::new(session, "limit", 50)?;
                let mut requests = JoinSet::new();
                loop {
                    // The fleet gets 100 requests a second, at random times.
                    sleep((SECOND * size / 100).mul_f64(-(1.0 - fastrand::f64()).ln())).await;
                    let (member, limit) = (self.clone(), limit.clone());
                    requests.spawn(async move { member.hold(limit.acquire().await, 200).await });
                }
            }
            Load::RateLimit => {
                let options = patient.hold_at_least(SECOND);
                let limit = Semaphore::with_options(session, "rate", 50, options)?;
                loop {
                    self.hold(limit.acquire().await, 10).await;
                }
            }
            Load::Mutex => {
                let mutex = Mutex::with_options(session, "mutex", patient)?;
                loop {
                    self.hold(mutex.acquire().await, 50).await;
                }
            }
            Load::Role => {
                let role = Role::new(session, "role")?;
                Ok(role.run(|_| pending::<()>()).await?)
            }
            Load::Queue => {
                let queue = JobQueue::new(session, "jobs")?;
                let handler = async move |_| {
                    self.work(50).await;
                    Ok(())
                };
                Ok(queue.work(16, handler).await?)
            }
        }
    }

    async fn hold<G>(&self, acquired: std::result::Result<G, AcquireError>, mean_ms: u64) {
        let _guard = acquired.expect("a grant");
        self.work(mean_ms).await;
    }

    async fn work(&self, mean_ms: u64) {
        sleep(Duration::from_millis(mean_ms).mul_f64(0.5 + fastrand::f64())).await;
        self.served.fetch_add(1, Ordering::Relaxed);
    }
}
