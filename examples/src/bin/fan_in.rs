//! A latch: workers import the shards of a batch, and a report waits until all of them are done.
//!
//! The workers are tasks here. In other processes they would need only the name of the latch. One shard is delivered twice,
//! as job queues do after a crash, and counts once.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["latch"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`.

use std::time::{Duration, SystemTime};

use leasehold::{Latch, LatchError, Session};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

type Error = Box<dyn std::error::Error + Send + Sync>;

const SHARDS: u32 = 4;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    Session::run(&url, async |session| {
        // Give each batch a new name: a latch stays open, so that latecomers don't wait.
        let batch = format!("import:{}", SystemTime::UNIX_EPOCH.elapsed()?.as_micros());
        let imported = Latch::new(&session, batch.as_str())?;
        imported.arm(SHARDS).await?; // before any worker starts

        let mut workers = JoinSet::new();
        for shard in (1..=SHARDS).chain([1]) {
            workers.spawn(work(session.clone(), batch.clone(), shard));
        }

        imported.wait_within(Duration::from_secs(60)).await?;
        println!("the report begins: all {SHARDS} shards are there");

        while let Some(done) = workers.join_next().await {
            done??;
        }
        Ok(())
    })
    .await
}

async fn work(session: Session, batch: String, shard: u32) -> Result<(), Error> {
    let imported = Latch::new(&session, batch)?;
    import(shard).await;
    // Retry during an outage, or the report would wait in vain. That is safe because this latch is armed only once.
    let deadline = Instant::now() + Duration::from_secs(60);
    let arrival = loop {
        match imported.arrive(format!("shard-{shard}")).await {
            Err(LatchError::Backend { source, .. } | LatchError::Unknown { source, .. })
                if source.is_retryable() && Instant::now() < deadline =>
            {
                eprintln!("retrying the count of shard {shard}: {source}");
                sleep(Duration::from_secs(1)).await;
            }
            arrival => break arrival?,
        }
    };
    // Each id counts once, and only one worker learns that it has opened the latch.
    if arrival.opened() {
        println!("shard {shard} was the last, so its worker cleans up");
    }
    Ok(())
}

/// Stands for your work, which has to be safe to repeat.
async fn import(shard: u32) {
    sleep(shard * Duration::from_millis(100)).await;
    println!("shard {shard} is imported");
}
