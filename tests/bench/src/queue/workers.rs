//! The loads of a fleet: workers with a session each, and random arrivals that don't wait for their answers.
//!
//! Each load prints `ready` when its arrivals begin. At the end, it prints the waits of the healthy jobs, and the number of
//! all runs since then.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, QueueOptions};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{micros, open};

const MS: Duration = Duration::from_millis(1);
const KEYS: usize = 2000;
const FAILING: &str = "failing";

static RUNS: AtomicUsize = AtomicUsize::new(0);
static WAITS: Mutex<Vec<u128>> = Mutex::new(Vec::new());

/// 100 workers, and 1,000 keys whose retries are spread over a minute.
pub async fn retries(queue: &JobQueue) {
    let handler = async |job: Delivery| match job.key().starts_with(FAILING) {
        true => Err(Failure::retry_after(fastrand::u32(..60_000) * MS, "refused")),
        false => succeed(&job, 10 * MS).await,
    };
    for _ in 0..100 {
        start_worker(QueueOptions::default(), 16, handler).await;
    }
    for key in 0..1000 {
        queue.push(&format!("{FAILING}-{key}"), "").await.expect("a push");
    }
    while RUNS.load(Relaxed) < 1000 {
        sleep(100 * MS).await;
    }
    arrive(queue, 10, 10, 0).await;
}

/// Ten workers with 16 slots and two imitated cores, at half of their capacity.
pub async fn compute(queue: &JobQueue) {
    for _ in 0..10 {
        let cores = Arc::new(Semaphore::new(2));
        let handler = async move |job| {
            let _core = cores.acquire().await?;
            succeed(&job, 500 * MS).await
        };
        start_worker(QueueOptions::default(), 16, handler).await;
    }
    arrive(queue, 20, 20, 0).await;
}

/// The guide's webhook sender with a twentieth of its times. The receivers of this many keys hang for 500 ms.
/// One worker with 256 slots gets 200 jobs a second, of which the healthy ones take 10 ms.
pub async fn sender(queue: &JobQueue, hanging: usize) {
    let handler = async |job: Delivery| {
        if job.key().starts_with(FAILING) {
            sleep(500 * MS).await;
            return Err("timed out".into());
        }
        succeed(&job, 10 * MS).await
    };
    start_worker(QueueOptions::default().backoff(50 * MS, 3000 * MS), 256, handler).await;
    // It takes a while until most of the hanging receivers have a job.
    arrive(queue, 200, if hanging > 0 { 30 } else { 5 }, hanging).await;
}

async fn start_worker<F>(
    options: QueueOptions,
    slots: usize,
    handler: impl FnOnce(Delivery) -> F + Clone + Send + 'static,
) where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let queue = open(options).await;
    let counted = |job| {
        RUNS.fetch_add(1, Relaxed);
        handler(job)
    };
    tokio::spawn(async move { queue.work(slots, counted).await });
}

async fn succeed(job: &Delivery, takes: Duration) -> Result<(), Failure> {
    let pushed = u128::from_le_bytes(job.payload().try_into()?);
    WAITS.lock().expect("no panic").push(micros() - pushed);
    sleep(takes).await;
    Ok(())
}

/// Pushes the same Poisson arrivals in every run, and reports when all healthy jobs have started.
async fn arrive(queue: &JobQueue, per_second: u32, seconds: u32, failing_keys: usize) {
    println!("ready");
    RUNS.store(0, Relaxed);
    let mut random = fastrand::Rng::with_seed(1);
    let mut next = Instant::now();
    let mut healthy = 0;
    for _ in 0..per_second * seconds {
        next += Duration::from_secs_f64(-(1.0 - random.f64()).ln()) / per_second;
        sleep_until(next).await;
        let number = random.usize(..KEYS);
        healthy += usize::from(number >= failing_keys);
        let key = format!("{}-{number}", if number < failing_keys { FAILING } else { "healthy" });
        let queue = queue.clone();
        tokio::spawn(
            async move { queue.push(&key, micros().to_le_bytes()).await.expect("a push") },
        );
    }
    while WAITS.lock().expect("no panic").len() < healthy {
        sleep(10 * MS).await;
    }
    println!(
        "{}",
        json!({ "runs": RUNS.load(Relaxed), "delays": *WAITS.lock().expect("no panic") })
    );
}
