//! A cron job: every replica of a service starts it, and one of them runs each tick.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["cron"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, also in several terminals at once. Stop it with Ctrl-C or SIGTERM.
//! If that interrupts a run, another process repeats the tick.

use std::time::{Duration, SystemTime};

use leasehold::{Job, Schedule, Session, Tick};
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Every second, so that you can watch. With five fields, "0 9 * * MON-FRI" is nine o'clock on workdays.
const SCHEDULE: &str = "* * * * * *";

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    Session::run(&url, async |session| {
        let schedule = Schedule::cron(SCHEDULE)?.in_zone("Europe/Berlin")?;
        let job = Job::new(&session, "reminders", schedule)?
            .catch_up(Duration::from_secs(3600))? // run the latest tick that came while no process was there
            .time_limit(Duration::from_secs(600))? // a run that hangs must not block later ones
            .on_error(|error| eprintln!("reminders: {error}"));
        println!("waiting for the next tick");
        tokio::select! {
            ended = job.run(send_reminders) => ended?,
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        println!("stopped");
        Ok(())
    })
    .await
}

/// The tick is done when this returns, so handle your errors here.
async fn send_reminders(tick: Tick) {
    let due = tick.time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    if tick.is_repeat() {
        println!("repeating the interrupted run of {due}; some reminders may be sent twice");
    }
    tokio::time::sleep(Duration::from_millis(200)).await; // stands for your work
    println!("sent the reminders of {due}");
}
