//! A job queue on the fair lock: the jobs of one account run one at a time, in the order in which they were submitted by
//! any process. Different accounts run side by side.
//!
//! Redis keeps the places, not the jobs, and a place ends with its process. So the order does not survive a deployment or a
//! crash, even if you submit the jobs again. For that, use `JobQueue`, as `durable_queue.rs` does.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["fair-lock"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, also in several terminals at once. After Ctrl-C or SIGTERM,
//! the running jobs finish. After `kill -9`, they block their accounts for up to 30 s.

use std::time::Duration;

use leasehold::{FairLock, FencingToken, LockOptions, Session};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

type Error = Box<dyn std::error::Error + Send + Sync>;

struct Job {
    account: &'static str,
    action: &'static str,
    millis: u64,
}

/// Without the queue, the short jobs would overtake the long ones.
const JOBS: [Job; 6] = [
    Job { account: "account:1", action: "open", millis: 300 },
    Job { account: "account:2", action: "open", millis: 200 },
    Job { account: "account:1", action: "deposit", millis: 100 },
    Job { account: "account:2", action: "deposit", millis: 100 },
    Job { account: "account:1", action: "withdraw", millis: 10 },
    Job { account: "account:2", action: "withdraw", millis: 10 },
];

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    Session::run(&url, async |session| {
        let mut tasks = JoinSet::new();
        let all_done = async {
            for job in JOBS {
                submit(&session, &mut tasks, job).await?;
            }
            while let Some(done) = tasks.join_next().await {
                if let Err(error) = done? {
                    eprintln!("a job has failed: {error}"); // the others go on
                }
            }
            Ok(())
        };
        tokio::select! {
            done = all_done => return done,
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        // The running jobs finish, and the waiting ones give up their places.
        session.drain(Duration::from_secs(25)).await?;
        Err("stopped by a signal".into())
    })
    .await
}

/// Returns as soon as the job has its place in the queue.
async fn submit(
    session: &Session,
    tasks: &mut JoinSet<Result<(), Error>>,
    job: Job,
) -> Result<(), Error> {
    // The default wait of 5 s is too short for a queue. If 100 jobs wait already, `enqueue` fails at once.
    let options = LockOptions::default().wait_forever().max_waiters(100);
    // A job keeps its turn for a minute if the runtime is busy. After that it fails, instead of running behind later jobs.
    let lock = FairLock::with_options(session, job.account, options)?
        .keep_turn(Duration::from_secs(60))?;
    // Take the place before spawning, because tasks start in any order.
    let place = lock.enqueue().await?;
    match place.position().now() {
        Some(ahead) => {
            println!("{}: {} is queued, with {ahead} waiting ahead", job.account, job.action)
        }
        None => println!("{}: {} starts at once", job.account, job.action),
    }
    tasks.spawn(async move {
        let guard = place.acquire().await?;
        guard.while_held(run(&job, guard.fencing_token())).await?; // cancels the job if the lock is lost
        Ok(()) // dropping the guard hands the lock to the next job
    });
    Ok(())
}

/// Stands for your work. Pass the token to your database with each write.
async fn run(job: &Job, token: FencingToken) {
    println!("{}: {} begins", job.account, job.action);
    tokio::time::sleep(Duration::from_millis(job.millis)).await;
    println!("{}: {} is done, under token {token}", job.account, job.action);
}
