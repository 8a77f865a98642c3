//! Locks in synchronous code: plain threads take turns, and only the calls to Redis go through a tokio runtime.
//!
//! The session renews its locks on a thread of its own, so your work may block for as long as it holds one.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["mutex"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, also in several terminals at once.

use std::thread;
use std::time::Duration;

use leasehold::{LockOptions, Mutex, ReleaseError, Session};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    // One runtime and one session for the whole process. `block_on` panics if you call it from async code.
    let runtime = &Runtime::new()?;
    let session = runtime.block_on(Session::connect(&url))?;
    // This wait outlasts a short outage, and the 30 s lease of a process that has died.
    let options = LockOptions::default().max_wait(Duration::from_secs(60));
    let mutex = &Mutex::with_options(&session, "archive", options)?;
    drain_on_signal(runtime, session.clone())?;

    let exported = thread::scope(|scope| {
        let threads = ["orders", "invoices", "customers"]
            .map(|table| scope.spawn(move || export(runtime, mutex, table)));
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().map_err(|_| "a thread has panicked")?)
    });

    // Also after an error: dropped guards are released in the background, and this waits for that.
    let shutdown = runtime.block_on(session.shutdown(Duration::from_secs(5)));
    exported?;
    Ok(shutdown?)
}

/// After Ctrl-C or SIGTERM, the running export finishes, and the waiting ones fail.
fn drain_on_signal(runtime: &Runtime, session: Session) -> Result<(), Error> {
    let _context = runtime.enter();
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    runtime.spawn(async move {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        if let Err(error) = session.drain(Duration::from_secs(25)).await {
            eprintln!("{error}");
            std::process::exit(1); // the export takes too long; its lock is free when the lease ends
        }
    });
    Ok(())
}

fn export(runtime: &Runtime, mutex: &Mutex, table: &str) -> Result<(), Error> {
    let guard = runtime.block_on(mutex.acquire())?;
    println!("{table}: the export begins");
    for _page in 0..5 {
        // Nothing can cancel blocking work, so check between its steps. That takes no round trip.
        if !guard.is_held() {
            return Err(format!("{table}: the lock was lost").into());
        }
        thread::sleep(Duration::from_millis(20)); // stands for your work
    }
    println!("{table}: the export ends");
    match runtime.block_on(guard.release()) {
        Err(ReleaseError::Lost(lost)) => return Err(lost.into()), // during the last step
        Err(error) => eprintln!("{error}"),                       // the export is done all the same
        Ok(()) => {}
    }
    Ok(())
}
