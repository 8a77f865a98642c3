//! A mutex with a fenced write: the store refuses a worker that has lost its lock without noticing.
//!
//! A worker reads a balance and then stalls until its lease has ended. Another worker makes a deposit. The first one's
//! write would erase that deposit, but its fencing token is too old.
//!
//! The balance is in Redis, so that you need no second server. The comments show the same checks in SQL.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["mutex"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`.

use std::time::Duration;

use leasehold::redis::aio::MultiplexedConnection;
use leasehold::redis::{AsyncConnectionConfig, Client, Script};
use leasehold::{FencingToken, LockOptions, Mutex, Session};

type Error = Box<dyn std::error::Error + Send + Sync>;

const ACCOUNT: &str = "example:account";

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut store = Store(connect(&url).await?);
    Session::run(&url, async |session| {
        // A fixed lease is not renewed, just like the lease of a process that is frozen.
        let frozen = LockOptions::default().fixed(Duration::from_secs(1));
        let stalled = Mutex::with_options(&session, ACCOUNT, frozen)?.acquire().await?;
        let balance = store.read(stalled.fencing_token()).await?;
        println!("the first worker has read a balance of {balance}, and stalls");

        let deposited = deposit(&session, &mut store, 10).await?;
        println!("the second worker has raised the balance to {deposited}");

        match store.write(balance + 5, stalled.fencing_token()).await {
            Ok(()) => println!("the first worker has erased that deposit"),
            Err(error) => println!("the first worker wakes up: {error}"),
        }
        Ok(())
    })
    .await
}

/// Adds to the balance, and returns the new one.
async fn deposit(session: &Session, store: &mut Store, amount: i64) -> Result<i64, Error> {
    let guard = Mutex::new(session, ACCOUNT)?.acquire().await?; // waits up to 5 s
    // This needs no `while_held`: the store refuses both calls once it has seen a newer token.
    let balance = store.read(guard.fencing_token()).await? + amount;
    store.write(balance, guard.fencing_token()).await?;
    Ok(balance)
}

/// Keeps the largest token that it has seen next to the balance, and checks it in the same step as each access.
struct Store(MultiplexedConnection);

impl Store {
    /// `UPDATE account SET fence = $token WHERE id = $id AND fence <= $token RETURNING balance`
    async fn read(&mut self, token: FencingToken) -> Result<i64, Error> {
        let script = Script::new(
            "if tonumber(redis.call('HGET', KEYS[1], 'fence') or 0) > tonumber(ARGV[1]) then return nil end
             redis.call('HSET', KEYS[1], 'fence', ARGV[1])
             return redis.call('HGET', KEYS[1], 'balance') or 0",
        );
        let balance: Option<i64> =
            script.key(ACCOUNT).arg(token.get()).invoke_async(&mut self.0).await?;
        balance.ok_or_else(|| format!("read refused, token {token} is too old").into())
    }

    /// `UPDATE account SET balance = $balance WHERE id = $id AND fence = $token`
    async fn write(&mut self, balance: i64, token: FencingToken) -> Result<(), Error> {
        let script = Script::new(
            "if redis.call('HGET', KEYS[1], 'fence') ~= ARGV[1] then return 0 end
             redis.call('HSET', KEYS[1], 'balance', ARGV[2])
             return 1",
        );
        let written =
            script.key(ACCOUNT).arg(token.get()).arg(balance).invoke_async(&mut self.0).await?;
        if written {
            Ok(())
        } else {
            Err(format!("write refused, token {token} is too old").into())
        }
    }
}

async fn connect(url: &str) -> Result<MultiplexedConnection, Error> {
    let limit = Some(Duration::from_secs(5));
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
    Ok(Client::open(url)?.get_multiplexed_async_connection_with_config(&config).await?)
}
