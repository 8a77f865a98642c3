use std::time::Duration;

use leasehold::{Job, Schedule, Session, Tick};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
pub(crate) async fn start() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminated = signal(SignalKind::terminate())?;
    Session::run(crate::url(), async |session| {
        let hourly = Schedule::every(Duration::from_secs(1)); // on the hour, UTC
        let job = Job::new(&session, "reminders", hourly)?
            .catch_up(Duration::from_secs(1800))? // a missed tick may start this late
            .time_limit(Duration::from_secs(1800))? // a longer run is cancelled
            .on_error(|error| eprintln!("reminders: {error}"));
        let db = String::from("orders"); // stands for your database pool
        tokio::select! {
            ended = job.run(|tick| remind(&db, tick)) => Ok(ended?),
            _ = terminated.recv() => Ok(()),
            _ = tokio::signal::ctrl_c() => Ok(()),
        }
    })
    .await
}

// The tick is done when this returns, so handle your errors here.
async fn remind(db: &str, tick: Tick) {
    println!("reading {db} for {:?}, with fencing token {}", tick.time(), tick.fencing_token());
    crate::cancellable_work().await; // stands for your work
}
