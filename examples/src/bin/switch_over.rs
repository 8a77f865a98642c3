//! Switches a running service from `SET NX` or rslock to leasehold, without stopping it.
//!
//! The old lock and the new one don't exclude each other, so this takes two deployments. The first one holds both locks.
//! When the last old process has ended, the second one drops the old lock, and you can delete `OldLock`.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["mutex"] }
//! redis = { version = "1", features = ["connection-manager", "tokio-comp"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run -- both`, and in the second deployment with `-- new`. A further
//! argument is the length of the work, in milliseconds. To play an old process, run
//! `redis-cli SET example:invoices old NX PX 5000`. Stop the program with Ctrl-C or SIGTERM.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold::{Mutex, Session};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::{Client, RedisResult};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout, timeout_at};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The key of the old code, which rslock calls the resource, and its TTL.
const OLD_KEY: &str = "example:invoices";
const OLD_TTL_MS: u64 = 3000;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut arguments = std::env::args().skip(1);
    // Neither client connects here, so the process also starts while Redis is down.
    let old = match arguments.next().as_deref() {
        Some("both") => {
            let config = ConnectionManagerConfig::new().set_number_of_retries(0);
            Some(ConnectionManager::new_lazy_with_config(Client::open(&*url)?, config)?)
        }
        Some("new") => None,
        _ => return Err("name the deployment: both or new".into()),
    };
    let length = Duration::from_millis(arguments.next().map_or(Ok(1000), |it| it.parse())?);
    let session = Session::builder(&url)?.connect_lazy()?;
    let mutex = Mutex::new(&session, "invoices")?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    println!("started");
    loop {
        if let Err(error) = locked(&mutex, old.as_ref(), send_invoices(length)).await {
            println!("failed: {error}");
        }
        // A signal takes effect between two turns, so that both locks are released.
        tokio::select! {
            () = sleep(length) => {}
            _ = terminated.recv() => break,
            _ = interrupted.recv() => break,
        }
    }
    Ok(session.shutdown(Duration::from_secs(5)).await?)
}

/// Runs `work` under the new lock, and with a connection also under the old one. If either is lost, the work is dropped.
///
/// The new lock comes first: new processes then wait in its queue, and only one of them polls the old key.
async fn locked(
    mutex: &Mutex,
    old: Option<&ConnectionManager>,
    work: impl Future<Output = ()>,
) -> Result<(), Error> {
    let guard = mutex.acquire().await?; // waits up to 5 s
    if let Some(connection) = old {
        let value = format!("leasehold-{}", guard.fencing_token()); // unique to this hold
        let old = OldLock { connection: connection.clone(), value };
        let done = guard.while_held(old.run(work)).await;
        // Also after an error, because a `SET` without a reply may have run. If this fails, the key expires.
        if let Err(error) = old.release().await {
            println!("the old key was not released: {error}");
        }
        done??;
    } else {
        guard.while_held(work).await?;
    }
    Ok(())
}

/// The lock of the old code: a key with an expiry, whose value names its holder. rslock stores the same.
struct OldLock {
    connection: ConnectionManager,
    value: String,
}

impl OldLock {
    /// How long the key can be trusted after its expiry was sent. The rest of the TTL allows for drifting clocks.
    const VALIDITY: Duration = Duration::from_millis(OLD_TTL_MS * 9 / 10);

    /// Acquires the key, and runs `work` for as long as it can renew the key.
    async fn run(&self, work: impl Future<Output = ()>) -> Result<(), Error> {
        let acquired = timeout(Duration::from_secs(5), self.acquire()).await;
        let mut sent = acquired.map_err(|_| "the old lock is busy")??;
        let renewing = async {
            while let Ok(Some(renewed)) = timeout_at(sent + Self::VALIDITY, self.renew()).await {
                sent = renewed;
            }
        };
        tokio::select! {
            biased; // After a pause of the process, the loss comes before another step of the work.
            () = renewing => Err("the old lock was lost".into()),
            () = work => Ok(()),
        }
    }

    /// Returns when the successful `SET` was sent.
    async fn acquire(&self) -> RedisResult<Instant> {
        let mut set = redis::cmd("SET");
        set.arg(OLD_KEY).arg(&self.value).arg("NX").arg("PX").arg(OLD_TTL_MS);
        loop {
            let sent = Instant::now();
            if set.query_async(&mut self.connection.clone()).await? {
                return Ok(sent);
            }
            // Poll at least as often as the old code does, or it gets most of the turns.
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Tries until Redis answers. Returns when the renewal was sent, or `None` if the key is no longer ours.
    async fn renew(&self) -> Option<Instant> {
        loop {
            sleep(Self::VALIDITY / 5).await;
            let sent = Instant::now();
            if let Ok(is_ours) = self.if_ours("redis.call('PEXPIRE', KEYS[1], ARGV[2])").await {
                return is_ours.then_some(sent);
            }
        }
    }

    async fn release(&self) -> RedisResult<bool> {
        self.if_ours("redis.call('DEL', KEYS[1])").await
    }

    /// Makes a call in one step with checking the key's value. Returns whether the key was ours.
    async fn if_ours(&self, call: &str) -> RedisResult<bool> {
        let script = format!("return redis.call('GET', KEYS[1]) == ARGV[1] and {call} or 0");
        let mut eval = redis::cmd("EVAL");
        eval.arg(script).arg(1).arg(OLD_KEY).arg(&self.value).arg(OLD_TTL_MS);
        eval.query_async(&mut self.connection.clone()).await
    }
}

/// The work that only one process may do at a time. It prints when it begins and ends, even if it is dropped.
async fn send_invoices(length: Duration) {
    struct End;
    impl Drop for End {
        fn drop(&mut self) {
            println!("ended at {}", microseconds());
        }
    }
    println!("began at {}", microseconds());
    let _end = End;
    sleep(length).await;
}

fn microseconds() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros()
}
