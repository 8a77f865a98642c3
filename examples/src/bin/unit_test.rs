//! Unit tests for code that uses a lock. Each test has a Redis server in memory, and can move its clock.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["mutex"] }
//! tokio = { version = "1", features = ["full"] }
//!
//! [dev-dependencies]
//! leasehold-testing = { path = "../leasehold/crates/leasehold-testing" }
//! ```
//!
//! Run the tests with `cargo test`; they need no Redis. Run the program with `REDIS_URL=redis://127.0.0.1/ cargo run`.

use leasehold::{Mutex, ReleaseError, Session};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    Session::run(&url, async |session| {
        let outcome = clean_up(&session, async { println!("deleting old carts") }).await?;
        println!("{outcome:?}");
        Ok(())
    })
    .await
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Done,
    Skipped,
}

/// The code under test: does the work unless another process is doing it, and stops if the lock is lost.
async fn clean_up(session: &Session, work: impl Future<Output = ()>) -> Result<Outcome, Error> {
    let Some(guard) = Mutex::new(session, "clean-up")?.try_acquire().await? else {
        return Ok(Outcome::Skipped);
    };
    guard.while_held(work).await?;
    // After a drop, the next try could still find the lock busy.
    match guard.release().await {
        Err(ReleaseError::Lost(lost)) => return Err(lost.into()),
        Err(unconfirmed) => eprintln!("{unconfirmed}"), // the work is done all the same
        Ok(()) => {}
    }
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold::Lost;
    use leasehold_testing::TestServer;

    use super::*;

    const LEASE: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn dead_process_blocks_the_work_for_one_lease() -> Result<(), Error> {
        let server = TestServer::start();
        let session = Session::connect(server.url()).await?;
        // A second session is like another process. A detached guard is neither renewed nor released, as after a crash.
        let other = Session::connect(server.url()).await?;
        let _owner = Mutex::new(&other, "clean-up")?.acquire().await?.detach();
        assert_eq!(clean_up(&session, async {}).await?, Outcome::Skipped);

        server.advance(LEASE); // takes no time
        assert_eq!(clean_up(&session, async {}).await?, Outcome::Done);
        Ok(())
    }

    #[tokio::test]
    async fn work_stops_when_the_lock_is_lost() -> Result<(), Error> {
        let server = TestServer::start();
        let session = Session::connect(server.url()).await?;
        let endless = async {
            server.advance(LEASE);
            std::future::pending().await
        };
        let error = clean_up(&session, endless).await.unwrap_err();
        assert!(error.is::<Lost>(), "{error}");
        Ok(())
    }
}
