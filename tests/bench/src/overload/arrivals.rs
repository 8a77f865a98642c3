//! Starts requests at a fixed rate, whether or not the earlier ones are done.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use leasehold::{Event, LockOptions, Session};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::sleep;

use super::clients::{self, WAIT};
use super::load::{Admitted, Load, Neighbour, Sample, Subject};
use crate::Result;

static ADMITTED: Mutex<Vec<Admitted>> = Mutex::new(Vec::new());
static OUTAGES: AtomicU32 = AtomicU32::new(0);
static LOSSES: AtomicU32 = AtomicU32::new(0);

/// The work behind the limit. It records when each request runs.
#[derive(Debug, Clone, Copy)]
pub struct Service(Subject);

/// Runs a load in this process. Requests are still running and waiting when the process ends.
pub async fn put_load() -> Result<()> {
    let load: Load = serde_json::from_reader(std::io::stdin())?;
    let locks = load.subject.locks() as usize;
    let (clients, session) = clients::connect(&load, Service(load.subject)).await?;
    let options = LockOptions::default().lease(Duration::from_secs(3));
    let held = match &session {
        Some(session) => {
            let name = format!("held by {}", std::process::id());
            Some(leasehold::Mutex::with_options(session, name, options)?.acquire().await?)
        }
        None => None,
    };
    let neighbour = session.map(|session| tokio::spawn(neighbour(session, load.window)));

    // All requests are offered. If this process falls behind, the window gets longer.
    let (began, all) = (now(), (load.window * load.rate).as_secs() as usize);
    let mut sent = 0;
    while sent < all {
        sleep(Duration::from_millis(1)).await;
        let due = all.min(((now() - began) * load.rate).as_secs() as usize);
        for number in sent..due {
            // The locks take turns, and so do the clients of each lock.
            let (pass, lock) = (number / locks, number % locks);
            let client = &clients[(pass + lock) % clients.len()];
            client(if load.subject.has_busy_names() { fastrand::usize(..locks) } else { lock });
        }
        sent = due;
    }
    let (admitted, ended) = {
        let admitted = ADMITTED.lock().expect("no panic");
        (admitted.clone(), now())
    };
    let outages = OUTAGES.load(Ordering::Relaxed);
    let losses = LOSSES.load(Ordering::Relaxed);
    let mut neighbour = match neighbour {
        Some(task) => task.await?,
        None => Neighbour::default(),
    };
    neighbour.has_lost = held.is_some_and(|guard| !guard.is_held());
    let sample = Sample { began, ended, admitted, outages, losses, neighbour };
    println!("{}", serde_json::to_string(&sample)?);
    std::process::exit(0)
}

impl Service {
    pub async fn serve(self, lock: usize) {
        let index = {
            let mut admitted = ADMITTED.lock().expect("no panic");
            admitted.push(Admitted { lock, began: now(), ended: None });
            admitted.len() - 1
        };
        sleep(self.0.work()).await;
        ADMITTED.lock().expect("no panic")[index].ended = Some(now());
    }
}

pub fn count_outage() {
    OUTAGES.fetch_add(1, Ordering::Relaxed);
}

pub fn count_loss(event: &Event) {
    LOSSES.fetch_add(matches!(event, Event::Lost { .. }).into(), Ordering::Relaxed);
}

/// Acquires and releases an uncontended mutex, again and again.
async fn neighbour(session: Session, window: Duration) -> Neighbour {
    let name = format!("neighbour {}", std::process::id());
    let mutex = leasehold::Mutex::new(&session, name).expect("a valid lock");
    let (began, mut neighbour) = (Instant::now(), Neighbour::default());
    while began.elapsed() < window {
        let asked = Instant::now();
        let guard = mutex.acquire_within(WAIT).await;
        neighbour.longest_wait = neighbour.longest_wait.max(asked.elapsed());
        neighbour.failures += match guard {
            Ok(guard) => u32::from(guard.release().await.is_err()),
            Err(_) => 1,
        };
        sleep(Duration::from_millis(20)).await;
    }
    neighbour
}

/// Unlike an `Instant`, this time can be sent to another process.
fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().expect("a time after the start of the machine")
}
