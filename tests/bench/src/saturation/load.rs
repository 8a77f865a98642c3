//! One run against a saturated server, in a process of its own.

use std::any::Any;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use leasehold::{
    AcquireError, Event, FairLock, Guard, Latch, LatchError, Mutex, RwLock, Semaphore, Session,
};
use rslock::LockManager;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::neighbour::Neighbour;
use super::quota::Quota;
use crate::Result;
use crate::server::Server;

/// Each name can serve two requests a second.
const RATE_PER_NAME: f64 = 2.5;

/// After the excess, a small load runs for twice this long. The second half counts.
const RECOVERY_SECONDS: usize = 5;

static SERVED: AtomicU32 = AtomicU32::new(0);
static LOST: AtomicU32 = AtomicU32::new(0);
static FAILED: AtomicU32 = AtomicU32::new(0);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Mutex,
    FairLock,
    Writer,
    Semaphore,
    /// A request arms a latch and waits for it. Another session does the work, and counts down.
    Latch,
    /// With its default of three tries.
    Rslock,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Mutex => "mutexes",
            Self::FairLock => "fair locks",
            Self::Writer => "read-write locks",
            Self::Semaphore => "semaphores",
            Self::Latch => "latches",
            Self::Rslock => "rslock",
        }
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Load {
    pub kind: Kind,
    pub sessions: usize,
    /// Requests per second.
    pub rate: f64,
    pub seconds: usize,
    /// The rate that follows, if the recovery is measured.
    pub calm_rate: Option<f64>,
    /// It takes the place of the quota.
    pub neighbour: Option<Neighbour>,
}

impl Load {
    pub fn new(kind: Kind, sessions: usize, rate: f64, seconds: usize) -> Self {
        Self { kind, sessions, rate, seconds, calm_rate: None, neighbour: None }
    }
}

#[derive(Serialize, Deserialize)]
pub struct Outcome {
    /// In each second.
    served: Vec<u32>,
    pub lost: u32,
    pub failed: u32,
    /// The share of the calm load that was served in the end.
    pub recovery: f64,
}

impl Outcome {
    pub fn mean_rate(&self) -> f64 {
        mean(&self.served)
    }

    /// In the second half.
    pub fn steady_rate(&self) -> f64 {
        mean(&self.served[self.served.len() / 2..])
    }

    pub fn worst_rate(&self) -> f64 {
        self.served.windows(5).map(mean).fold(f64::NAN, f64::min)
    }
}

fn mean(counts: &[u32]) -> f64 {
    f64::from(counts.iter().sum::<u32>()) / counts.len() as f64
}

struct Fleet {
    kind: Kind,
    sessions: Vec<Session>,
    managers: Vec<LockManager>,
    requests: usize,
}

/// Prints the [`Outcome`]. Requests are still waiting when the process ends.
pub async fn put_load(load: &str) -> Result<()> {
    let load: Load = serde_json::from_str(load)?;
    let server = Server::start(&[]).await;
    let mut fleet =
        Fleet { kind: load.kind, sessions: Vec::new(), managers: Vec::new(), requests: 0 };
    for _ in 0..load.sessions {
        let count = |event: &Event| {
            _ = FAILED.fetch_add(matches!(event, Event::OutageStarted { .. }).into(), Relaxed)
        };
        fleet
            .sessions
            .push(Session::builder(server.url().as_str())?.on_event(count).connect().await?);
        fleet.managers.push(LockManager::new(vec![server.url()]));
    }
    let hindrance: Box<dyn Any> = match load.neighbour {
        Some(neighbour) => Box::new(neighbour.start(&server).await?),
        None => Box::new(Quota::impose(&server).await?),
    };
    let served = fleet.offer(load.rate, load.seconds, load.rate / RATE_PER_NAME).await?;
    let mut recovery = 0.0;
    if let Some(rate) = load.calm_rate {
        let calm = fleet.offer(rate, 2 * RECOVERY_SECONDS, load.rate / RATE_PER_NAME).await?;
        recovery = mean(&calm[RECOVERY_SECONDS..]) / rate;
    }
    drop(hindrance);
    let outcome =
        Outcome { served, lost: LOST.load(Relaxed), failed: FAILED.load(Relaxed), recovery };
    println!("{}", serde_json::to_string(&outcome)?);
    std::process::exit(0)
}

impl Fleet {
    /// Returns how many requests are served in each second.
    async fn offer(&mut self, rate: f64, seconds: usize, names: f64) -> Result<Vec<u32>> {
        let (began, before, mut served) = (Instant::now(), self.requests, Vec::new());
        while served.len() < seconds {
            while ((self.requests - before) as f64) < began.elapsed().as_secs_f64() * rate {
                self.start_request(format!("tenant:{}", fastrand::u64(..=names as u64)))?;
            }
            if began.elapsed().as_secs() as usize > served.len() {
                served.push(SERVED.swap(0, Relaxed));
            }
            sleep(Duration::from_millis(2)).await;
        }
        Ok(served)
    }

    fn start_request(&mut self, name: String) -> Result<()> {
        self.requests += 1;
        let at = self.requests % self.sessions.len();
        let session = &self.sessions[at];
        match self.kind {
            Kind::Mutex => tokio::spawn(serve(Mutex::new(session, name)?.acquire())),
            Kind::FairLock => tokio::spawn(serve(FairLock::new(session, name)?.acquire())),
            Kind::Writer => tokio::spawn(serve(RwLock::new(session, name)?.write().acquire())),
            Kind::Semaphore => tokio::spawn(serve(Semaphore::new(session, name, 1)?.acquire())),
            Kind::Latch => {
                let name = format!("request:{}", self.requests);
                let worker = &self.sessions[(at + 1) % self.sessions.len()];
                tokio::spawn(serve_latch(Latch::new(session, &name)?, Latch::new(worker, &name)?))
            }
            Kind::Rslock => tokio::spawn(serve_rslock(self.managers[at].clone(), name)),
        };
        Ok(())
    }
}

async fn work() {
    sleep(Duration::from_millis(fastrand::u64(250..750))).await;
}

async fn serve<M: leasehold::Mode>(
    acquire: impl Future<Output = std::result::Result<Guard<M>, AcquireError>>,
) {
    match acquire.await {
        Ok(guard) => {
            SERVED.fetch_add(1, Relaxed);
            LOST.fetch_add(guard.while_held(work()).await.is_err().into(), Relaxed);
        }
        Err(error) => {
            _ = FAILED.fetch_add(matches!(error, AcquireError::Backend { .. }).into(), Relaxed)
        }
    }
}

async fn serve_latch(awaited: Latch, counted: Latch) {
    let note =
        |error| _ = FAILED.fetch_add(matches!(error, LatchError::Unknown { .. }).into(), Relaxed);
    if awaited.arm(1).await.map_err(note).is_ok() {
        tokio::spawn(async move {
            work().await;
            counted.count_down().await.map_err(note)
        });
        SERVED.fetch_add(awaited.wait().await.is_ok().into(), Relaxed);
    }
}

async fn serve_rslock(manager: LockManager, name: String) {
    if let Ok(lock) = manager.lock(name.as_bytes(), Duration::from_secs(30)).await {
        SERVED.fetch_add(1, Relaxed);
        work().await;
        manager.unlock(&lock).await;
    }
}
