//! Pushes jobs to leasehold's queue, or runs them. `groupmq.mjs` does the same for GroupMQ.
//!
//! - `push JOBS KEYS GAP_MS BYTES` pushes with up to 64 tasks, or with one that sleeps about `GAP_MS` before each push.
//! - `work JOBS` prints `ready`, runs jobs in 64 slots, and goes on until it is killed.
//! - `burst JOBS BYTES` begins all pushes at once.
//! - `workers.rs` describes the loads of a fleet.
//!
//! After the last job, each prints a line of JSON. A payload is its number within its key and the time of its push. If
//! `WAIT_FOR_NO_REPLICA` is set, the queue does as that says.

mod workers;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, QueueOptions, Session};
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;
use tokio::task::JoinSet;

const SLOTS: usize = 64;

/// The table for the order is the same for every backlog, so that it does not count as the worker's growth.
const MAX_KEYS: usize = 100_000;
const MAX_DELAYS: usize = 1_000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let queue = open(QueueOptions::default()).await;
    let numbers: Vec<usize> =
        std::env::args().skip(2).map(|it| it.parse()).collect::<Result<_, _>>()?;
    match (&*std::env::args().nth(1).unwrap_or_default(), &numbers[..]) {
        ("push", &[jobs, keys, gap_ms, bytes]) => push(queue, jobs, keys, gap_ms, bytes).await,
        ("burst", &[jobs, bytes]) => burst(&queue, jobs, bytes).await,
        ("retries", []) => workers::retries(&queue).await,
        ("compute", []) => workers::compute(&queue).await,
        ("sender", &[hanging]) => workers::sender(&queue, hanging).await,
        ("work", &[jobs]) => {
            let tally = Arc::new(Mutex::new(Tally {
                left: jobs,
                next: vec![1; MAX_KEYS],
                ..Tally::default()
            }));
            println!("ready");
            queue.work(SLOTS, async move |job| tally.lock().expect("no panic").count(&job)).await?;
        }
        _ => return Err("unknown load; see the header of load.rs".into()),
    }
    Ok(())
}

/// The queue, in a new session.
async fn open(options: QueueOptions) -> JobQueue {
    let url = std::env::var("REDIS_URL").expect("an address");
    let session = Session::connect(&url).await.expect("a server");
    let options = match std::env::var("WAIT_FOR_NO_REPLICA") {
        Ok(_) => options.wait_replicas(0, None),
        Err(_) => options,
    };
    JobQueue::with_options(&session, "q", options.max_backlog(1 << 30)).expect("valid options")
}

async fn burst(queue: &JobQueue, jobs: usize, bytes: usize) {
    let payload = Arc::<[u8]>::from(vec![0; bytes]);
    queue.push("connects", "").await.expect("a push");
    let began = micros();
    let pushes = (0..jobs).map(|key| {
        let (queue, payload) = (queue.clone(), payload.clone());
        async move { queue.push(&key.to_string(), payload).await.expect("a push") }
    });
    pushes.collect::<JoinSet<()>>().join_all().await;
    println!("{}", json!({ "micros": micros() - began }));
}

/// A clock that all processes share.
fn micros() -> u128 {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default().as_micros()
}

async fn push(queue: JobQueue, jobs: usize, keys: usize, gap_ms: usize, bytes: usize) {
    let began = micros();
    let tasks = if gap_ms > 0 { 1 } else { keys.min(SLOTS) };
    let push_share = async move |queue: JobQueue, task: usize| {
        for number in 1..=jobs / keys {
            for key in (task..keys).step_by(tasks) {
                if gap_ms > 0 {
                    tokio::time::sleep(Duration::from_millis(
                        (gap_ms / 2 + key * 7 % gap_ms) as u64,
                    ))
                    .await;
                }
                let mut payload = format!("{number} {} ", micros()).into_bytes();
                payload.resize(bytes, b'0');
                queue.push(&format!("key-{key}"), payload).await.expect("a push");
            }
        }
    };
    let spawned = (0..tasks).map(|task| {
        let queue = queue.clone();
        async move { push_share(queue, task).await }
    });
    spawned.collect::<JoinSet<()>>().join_all().await;
    println!("{}", json!({ "micros": micros() - began }));
}

#[derive(Default)]
struct Tally {
    left: usize,
    /// The number that each key's next job has to have.
    next: Vec<u32>,
    began: Option<u128>,
    misordered: u64,
    delays: Vec<u128>,
}

impl Tally {
    fn count(&mut self, job: &Delivery) -> Result<(), Failure> {
        let now = micros();
        let began = *self.began.get_or_insert(now);
        let mut words = str::from_utf8(job.payload())?.split(' ');
        let number: u32 = words.next().unwrap_or_default().parse()?;
        let pushed: u128 = words.next().unwrap_or_default().parse()?;
        let key: usize = job.key().trim_start_matches("key-").parse()?;
        self.misordered += u64::from(std::mem::replace(&mut self.next[key], number + 1) != number);
        if self.delays.len() < MAX_DELAYS {
            self.delays.push(now - pushed);
        }
        self.left -= 1;
        if self.left == 0 {
            println!(
                "{}",
                json!({ "micros": now - began, "misordered": self.misordered, "delays": self.delays })
            );
        }
        Ok(())
    }
}
