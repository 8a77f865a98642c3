//! Transfers with a multi-lock: each one locks both of its accounts, or neither.
//!
//! Money moves between three accounts in all directions at once. With two separate mutexes, a transfer from A to B and one
//! from B to A would wait for each other. A multi-lock acquires its members in the same order in every process.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["multi-lock", "mutex"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, also in several terminals at once.

use std::time::Duration;

use leasehold::redis::aio::MultiplexedConnection;
use leasehold::redis::{AsyncCommands, AsyncConnectionConfig, Client};
use leasehold::{MultiLock, Mutex, Session};
use tokio::task::JoinSet;

type Error = Box<dyn std::error::Error + Send + Sync>;

const ACCOUNTS: [&str; 3] = ["example:a", "example:b", "example:c"];

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut bank = connect(&url).await?;
    for account in ACCOUNTS {
        let () = bank.set_nx(account, 100).await?;
    }
    Session::run(&url, async |session| {
        let [a, b, c] = ACCOUNTS;
        let mut transfers = JoinSet::new();
        for (from, to, amount) in
            [(a, b, 10), (b, a, 5), (b, c, 20), (c, b, 1), (c, a, 7), (a, c, 900)]
        {
            transfers.spawn(transfer(session.clone(), bank.clone(), from, to, amount));
        }
        while let Some(outcome) = transfers.join_next().await {
            println!("{}", outcome??);
        }
        let balances: Vec<i64> = bank.mget(&ACCOUNTS).await?;
        println!("the balances are {balances:?}, {} in total", balances.iter().sum::<i64>());
        Ok(())
    })
    .await
}

async fn transfer(
    session: Session,
    mut bank: MultiplexedConnection,
    from: &str,
    to: &str,
    amount: i64,
) -> Result<String, Error> {
    if from == to || amount <= 0 {
        return Err("a transfer needs two accounts and a positive amount".into());
    }
    let both = MultiLock::of(&Mutex::new(&session, from)?).and(&Mutex::new(&session, to)?);
    let guard = both.acquire().await?; // waits up to 5 s for both together
    // This stops the work if either lock is lost. To refuse the write of a frozen process too, let the store check
    // `guard.tokens()`, one for each account, as the example `fenced_write` does.
    let outcome = guard.while_held(move_money(&mut bank, from, to, amount)).await??;
    Ok(format!("{amount} from {from} to {to}: {outcome}"))
}

async fn move_money(
    bank: &mut MultiplexedConnection,
    from: &str,
    to: &str,
    amount: i64,
) -> Result<&'static str, Error> {
    let (source, target): (i64, i64) = bank.mget(&[from, to]).await?;
    if source < amount {
        return Ok("declined");
    }
    tokio::time::sleep(Duration::from_millis(20)).await; // stands for a fraud check by another service
    let () = bank.mset(&[(from, source - amount), (to, target + amount)]).await?;
    Ok("done")
}

async fn connect(url: &str) -> Result<MultiplexedConnection, Error> {
    let limit = Some(Duration::from_secs(5));
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
    Ok(Client::open(url)?.get_multiplexed_async_connection_with_config(&config).await?)
}
