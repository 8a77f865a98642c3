//! A job queue that survives its processes: the jobs of one account run one at a time and in order, through deployments and
//! crashes. Different accounts run side by side.
//!
//! Delivery is **at least once**, and jobs are as durable as your Redis server. To adapt the example, replace `run`.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["queue"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! ```sh
//! export REDIS_URL=redis://127.0.0.1/
//! cargo run -- submit acme booking-1 500    # account, id, and the job's duration in ms
//! cargo run -- work 256                     # slots: hundreds for jobs that wait, one per core for jobs that compute
//! leasehold job-queue failed bookings       # the jobs that block their accounts
//! ```

use std::time::Duration;

use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, Session};
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error>;

/// Longer than a job, and shorter than the 30 s that Kubernetes allows after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(25);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    // A worker can start while Redis is down.
    let session = Session::builder(url)?.connect_lazy()?;
    let queue = JobQueue::new(&session, "bookings")?.on_error(|error| eprintln!("{error}"));
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [command, account, id, millis] if command == "submit" => {
            // The id makes it safe to repeat this command after any error.
            println!("{:?}", queue.push_once(account, id, millis).await?);
            Ok(())
        }
        [command, slots] if command == "work" => work(&session, &queue, slots.parse()?).await,
        _ => Err("usage: submit ACCOUNT ID MILLISECONDS, or work JOBS_AT_A_TIME".into()),
    }
}

async fn work(session: &Session, queue: &JobQueue, slots: usize) -> Result<(), Error> {
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    tokio::select! {
        ended = queue.work(slots, run) => ended?,
        _ = terminated.recv() => {}
        _ = interrupted.recv() => {}
    }
    // No more jobs start, and the drain waits for those that are running.
    Ok(session.drain(DRAIN_TIMEOUT).await?)
}

/// Stands for your work. It can run again, even beside a later job if its process was frozen. So pass the token to your
/// database, and the account and id as an idempotency key.
async fn run(job: Delivery) -> Result<(), Failure> {
    // Retrying would not make the job readable.
    let millis = String::from_utf8_lossy(job.payload()).parse().map_err(Failure::permanent)?;
    // Keys and ids often come from users, so keep their control characters out of the log.
    let (key, id) = (job.key().escape_debug(), job.id().escape_debug());
    println!("started {key} {id} under token {}", job.fencing_token());
    tokio::time::sleep(Duration::from_millis(millis)).await;
    println!("finished {key} {id}");
    Ok(())
}
