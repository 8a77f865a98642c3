//! The shortest complete program: open a session, acquire a lock, work, release the lock.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["mutex"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`.

use leasehold::{FencingToken, Mutex, Session};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    Session::run(&url, bill).await // also shuts the session down, even after an error
}

async fn bill(session: Session) -> Result<(), Error> {
    let mutex = Mutex::new(&session, "invoice:42")?;
    let guard = mutex.acquire().await?; // waits up to 5 s; from now on, the session renews the lease
    let token = guard.fencing_token();
    guard.while_held(send_invoice(42, token)).await??; // cancels the work if the lock is lost
    Ok(()) // dropping the guard releases the lock
}

async fn send_invoice(number: u64, token: FencingToken) -> Result<(), std::io::Error> {
    // UPDATE invoice SET sent = true, fence = $token WHERE number = $number AND fence <= $token
    println!("invoice {number} sent under token {token}");
    Ok(())
}
