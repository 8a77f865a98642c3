//! A leader: of all replicas of a service, one does the work, and the others wait to take over.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["leader"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run` in two terminals. Stop the leader with Ctrl-C or SIGTERM, and the
//! other process leads at once. After `kill -9`, it leads when the lease has ended.

use std::time::Duration;

use leasehold::{LockOptions, Role, Session, Term};
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    Session::run(&url, async |session| {
        let options = LockOptions::default().lease(Duration::from_secs(10));
        let role = Role::with_options(&session, "outbox", options)?
            .on_error(|error| eprintln!("outbox: {error}"));
        // This is only for the log, so an outage must not end the process.
        if let Ok(Some(leader)) = role.leader().await {
            println!("waiting behind {leader}");
        }
        // A signal drops the work. Then the session releases the role, before the process exits.
        tokio::select! {
            ended = role.run(relay_outbox) => ended??,
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        println!("stopped");
        Ok(())
    })
    .await
}

/// Runs while this process leads. If the role is lost, this is dropped at an `await`, and called again in the next term.
async fn relay_outbox(term: Term) -> Result<(), Error> {
    println!("leading under token {}", term.fencing_token());
    let mut each_second = tokio::time::interval(Duration::from_secs(1));
    loop {
        each_second.tick().await;
        // Pass the token to your database, so that it can refuse a former leader that was frozen.
        println!("relaying the outbox");
    }
}
