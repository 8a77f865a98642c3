//! A read-write lock: many tasks read a configuration in two parts, while a writer replaces one part after the other.
//!
//! Unless a writer dies halfway, no reader sees parts of two versions. Although somebody is always reading, the writer gets
//! its turn, because new readers wait behind it. The parts are keys in Redis here; they could be files on a shared disk.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["rwlock"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, also in several terminals at once.

use std::time::Duration;

use leasehold::redis::aio::MultiplexedConnection;
use leasehold::redis::{AsyncCommands, AsyncConnectionConfig, Client};
use leasehold::{LockOptions, RwLock, Session};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::sleep;

type Error = Box<dyn std::error::Error + Send + Sync>;

const PARTS: [&str; 2] = ["example:routes", "example:backends"];
/// How long it takes to get from one part to the next.
const STEP: Duration = Duration::from_millis(10);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut store = connect(&url).await?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    Session::run(&url, async |session| {
        // The wait outlasts the lease of a process that has died.
        let options =
            LockOptions::default().lease(Duration::from_secs(8)).max_wait(Duration::from_secs(20));
        let lock = RwLock::with_options(&session, "config", options)?;
        replace(&lock, &mut store).await?; // first, in case that process has left half a version
        let mut readers = JoinSet::new();
        for reader in 1..=4 {
            readers.spawn(keep_reading(reader, lock.clone(), store.clone()));
        }
        for _ in 0..2 {
            // A signal takes effect between two versions, so that it never leaves half of one behind.
            tokio::select! {
                () = sleep(5 * STEP) => {}
                _ = terminated.recv() => return Ok(()),
                _ = interrupted.recv() => return Ok(()),
            }
            replace(&lock, &mut store).await?;
        }
        tokio::select! {
            results = readers.join_all() => results.into_iter().collect(),
            _ = terminated.recv() => Ok(()),
            _ = interrupted.recv() => Ok(()),
        }
    })
    .await
}

async fn keep_reading(
    reader: u32,
    lock: RwLock,
    mut store: MultiplexedConnection,
) -> Result<(), Error> {
    let mut versions = Vec::new();
    for _ in 0..25 {
        let guard = lock.read().acquire().await?; // shared with other readers
        versions.push(guard.while_held(read_version(&mut store)).await??);
    }
    versions.dedup();
    println!("reader {reader} saw the complete versions {versions:?}");
    Ok(())
}

async fn replace(lock: &RwLock, store: &mut MultiplexedConnection) -> Result<(), Error> {
    let writing = lock.write().acquire().await?; // waits for the reads that have begun
    let version = store.get::<_, Option<u64>>(PARTS[0]).await?.unwrap_or(0) + 1;
    for part in PARTS {
        let () = writing.while_held(store.set(part, version)).await??;
        sleep(STEP).await;
    }
    // Readers enter again, but no other writer can until the result is checked.
    let reading = lock.downgrade(writing).await?;
    println!("version {} is published", reading.while_held(read_version(store)).await??);
    Ok(())
}

/// Reads both parts, and fails if they don't belong together.
async fn read_version(store: &mut MultiplexedConnection) -> Result<u64, Error> {
    let routes: Option<u64> = store.get(PARTS[0]).await?;
    sleep(STEP).await;
    let backends: Option<u64> = store.get(PARTS[1]).await?;
    if routes != backends {
        return Err(format!("the routes have version {routes:?}, the backends {backends:?}").into());
    }
    Ok(routes.unwrap_or(0))
}

async fn connect(url: &str) -> Result<MultiplexedConnection, Error> {
    let limit = Some(Duration::from_secs(5));
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
    Ok(Client::open(url)?.get_multiplexed_async_connection_with_config(&config).await?)
}
