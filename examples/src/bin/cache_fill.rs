//! A cache entry that one caller computes while all others wait, in any process. Then they all go on together.
//!
//! A mutex would let the 1,000 callers through one after the other. A latch wakes them with one message per process. The
//! caller that arms it starts the computation, which goes on even if that caller is dropped. If the computation fails or
//! its process ends, one of the waiters takes over.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["latch"] }
//! redis = { version = "1", features = ["connection-manager", "tokio-comp"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, also in several terminals at once.

use std::time::{Duration, Instant};

use leasehold::{Latch, LatchError, LatchOptions, Session};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::{AsyncCommands, Client};
use tokio::task::JoinSet;
use tokio::time::timeout;

type Error = Box<dyn std::error::Error + Send + Sync>;

const KEY: &str = "example:bestsellers";
const CALLERS: usize = 1000;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let cache = connect(&url).await?;
    Session::run(&url, async |session| {
        let bestsellers = Entry::new(&session, cache, KEY, Duration::from_secs(60))?;
        let mut callers = JoinSet::new();
        for _ in 0..CALLERS {
            callers.spawn(bestsellers.clone().get_or_compute(query_bestsellers));
        }
        let (mut entries, mut first) = (Vec::new(), None);
        while let Some(entry) = callers.join_next().await {
            entries.push(entry??);
            first.get_or_insert_with(Instant::now);
        }
        let spread = first.map_or(0, |first| first.elapsed().as_millis());
        entries.dedup();
        println!("{CALLERS} callers went on within {spread} ms, with {entries:?}");
        Ok(())
    })
    .await
}

/// Stands for an expensive query.
async fn query_bestsellers() -> Result<String, Error> {
    println!("computing the entry");
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(format!("the bestsellers, computed by process {}", std::process::id()))
}

/// One key of the cache.
#[derive(Clone)]
pub(crate) struct Entry {
    cache: ConnectionManager,
    key: String,
    /// Armed while a process computes the entry.
    computing: Latch,
    /// The longest time for a call of `get_or_compute`, and for a computation.
    time_limit: Duration,
}

impl Entry {
    pub(crate) fn new(
        session: &Session,
        cache: ConnectionManager,
        key: &str,
        time_limit: Duration,
    ) -> Result<Self, Error> {
        let options = LatchOptions::default()
            .expires_after(Duration::from_secs(5)) // after a crash or a panic, a waiter takes over within this time
            .wait_forever(); // `time_limit` bounds all waits of a caller together
        let computing = Latch::with_options(session, key, options)?;
        Ok(Self { cache, key: key.to_owned(), computing, time_limit })
    }

    pub(crate) async fn get_or_compute<F>(
        mut self,
        compute: impl Fn() -> F,
    ) -> Result<String, Error>
    where
        F: Future<Output = Result<String, Error>> + Send + 'static,
    {
        timeout(self.time_limit, async move {
            loop {
                if let Some(value) = self.cache.get(&self.key).await? {
                    return Ok(value);
                }
                // A web server drops a caller whose client hangs up. In a task of its own, the work goes on for the others.
                if let Some(value) = tokio::spawn(self.clone().try_fill(compute())).await?? {
                    return Ok(value);
                }
                self.wait().await?;
            }
        })
        .await?
    }

    /// Returns `None` if another caller is computing the entry.
    async fn try_fill(
        self,
        compute: impl Future<Output = Result<String, Error>>,
    ) -> Result<Option<String>, Error> {
        if !self.computing.arm(1).await? {
            return Ok(None);
        }
        let filling = timeout(self.time_limit, self.fill(compute));
        let filled = self.computing.keep_alive_during(filling).await;
        // This wakes the waiters, and lets the next miss arm the latch again. If it fails, the latch expires.
        if let Err(error) = self.computing.reset().await {
            eprintln!("{error}");
        }
        filled?.map(Some)
    }

    async fn fill(
        &self,
        compute: impl Future<Output = Result<String, Error>>,
    ) -> Result<String, Error> {
        let mut cache = self.cache.clone();
        // Another caller may have filled the cache between our miss and our `arm`.
        if let Some(value) = cache.get(&self.key).await? {
            return Ok(value);
        }
        let value = compute.await?;
        let () = cache.set_ex(&self.key, &value, 30).await?;
        Ok(value)
    }

    /// Waits until the computation of another caller has finished, failed or died.
    async fn wait(&self) -> Result<(), LatchError> {
        match self.computing.wait().await {
            Err(
                LatchError::NotArmed { .. } | LatchError::Reset { .. } | LatchError::Expired { .. },
            ) => Ok(()),
            result => result,
        }
    }
}

/// Opens a connection that reconnects after an outage.
pub(crate) async fn connect(url: &str) -> Result<ConnectionManager, Error> {
    let limit = Some(Duration::from_secs(5));
    let config = ConnectionManagerConfig::new()
        .set_connection_timeout(limit)
        .set_response_timeout(limit)
        .set_number_of_retries(0);
    Ok(ConnectionManager::new_with_config(Client::open(url)?, config).await?)
}
