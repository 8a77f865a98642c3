//! A limit on calls to an API: at most four run at a time, in all processes together.
//!
//! This limits how many calls run at once. To allow four calls per second instead, add
//! `.hold_at_least(Duration::from_secs(1))` to the options.
//!
//! ```toml
//! [dependencies]
//! leasehold-semaphore = { path = "../leasehold/crates/leasehold-semaphore" }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, also in several terminals at once.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use leasehold_semaphore::{LockOptions, Semaphore, Session};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

type Error = Box<dyn std::error::Error + Send + Sync>;

const LIMIT: u32 = 4;
const CALLS: u32 = 12;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    Session::run(&url, async |session| {
        let options =
            LockOptions::default().max_wait(Duration::from_secs(60)).lease(Duration::from_secs(10)); // the permits of a killed process are free after this time
        let permits = Semaphore::with_options(&session, "geocoding-api", LIMIT, options)?;

        let mut calls = JoinSet::new();
        for number in 1..=CALLS {
            calls.spawn(call_with_permit(permits.clone(), number));
        }
        let all_done = async {
            while let Some(done) = calls.join_next().await {
                done??;
            }
            Ok(())
        };
        tokio::select! {
            done = all_done => return done,
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        // The running calls finish, and the waiting ones give up their places.
        session.drain(Duration::from_secs(25)).await?;
        Err("stopped by a signal".into())
    })
    .await
}

async fn call_with_permit(permits: Semaphore, number: u32) -> Result<(), Error> {
    let permit = permits.acquire().await?; // waiters are served in order
    let answer = permit.while_held(call_api(number)).await?; // cancels the call if the permit is lost
    println!("{answer}");
    Ok(())
}

/// Stands for your HTTP client.
async fn call_api(number: u32) -> String {
    static RUNNING: AtomicU32 = AtomicU32::new(0);
    let running = RUNNING.fetch_add(1, Ordering::Relaxed) + 1;
    tokio::time::sleep(Duration::from_millis(250)).await;
    RUNNING.fetch_sub(1, Ordering::Relaxed);
    format!("call {number} is answered; running in this process when it began: {running}")
}
