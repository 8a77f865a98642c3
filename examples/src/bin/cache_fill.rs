//! A cache entry that one caller computes while all others wait, in any process. Then they all go on together.
//!
//! A mutex would let the 1,000 callers through one after the other. A latch wakes them with one message per process. The
//! caller that arms it computes the entry. If that caller fails or dies, one of the waiters takes over.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["latch"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, also in several terminals at once.

use std::time::{Duration, Instant};

use leasehold::redis::aio::MultiplexedConnection;
use leasehold::redis::{AsyncCommands, AsyncConnectionConfig, Client};
use leasehold::{Latch, LatchError, LatchOptions, Session};
use tokio::task::JoinSet;

type Error = Box<dyn std::error::Error + Send + Sync>;

const KEY: &str = "example:bestsellers";
const CALLERS: usize = 1000;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let cache = connect(&url).await?;
    Session::run(&url, async |session| {
        let options = LatchOptions::default()
            .expires_after(Duration::from_secs(5)) // if the computing process dies, another takes over after this time
            .max_wait(Duration::from_secs(60));
        let filled = Latch::with_options(&session, KEY, options)?;

        let mut callers = JoinSet::new();
        for _ in 0..CALLERS {
            callers.spawn(get_or_compute(cache.clone(), filled.clone()));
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

async fn get_or_compute(mut cache: MultiplexedConnection, filled: Latch) -> Result<String, Error> {
    loop {
        if let Some(entry) = cache.get(KEY).await? {
            return Ok(entry);
        }
        if filled.arm(1).await? {
            let entry = filled.keep_alive_during(fill(&mut cache)).await;
            if entry.is_ok() {
                filled.count_down().await?;
            }
            // The next miss can arm the latch again. After a failure, this also wakes the waiters.
            filled.reset().await?;
            return entry;
        }
        match filled.wait().await {
            // The other caller has finished, failed or died. Look at the cache again.
            Ok(())
            | Err(
                LatchError::NotArmed { .. } | LatchError::Reset { .. } | LatchError::Expired { .. },
            ) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

async fn fill(cache: &mut MultiplexedConnection) -> Result<String, Error> {
    // Another caller may have filled the cache between our miss and our `arm`.
    if let Some(entry) = cache.get(KEY).await? {
        return Ok(entry);
    }
    println!("computing the entry");
    tokio::time::sleep(Duration::from_secs(1)).await; // stands for an expensive query
    let entry = format!("the bestsellers, computed by process {}", std::process::id());
    let () = cache.set_ex(KEY, &entry, 30).await?;
    Ok(entry)
}

async fn connect(url: &str) -> Result<MultiplexedConnection, Error> {
    let limit = Some(Duration::from_secs(5));
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
    Ok(Client::open(url)?.get_multiplexed_async_connection_with_config(&config).await?)
}
