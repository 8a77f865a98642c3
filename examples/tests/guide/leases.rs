use std::time::Duration;

use leasehold::{FencingToken, LockOptions, Mutex, Session};
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error>;

#[tokio::main]
pub(crate) async fn start() -> Result<(), Error> {
    let mut terminated = signal(SignalKind::terminate())?;
    Session::run(crate::url(), async |session| {
        tokio::select! {
            updated = update_invoice(&session, 42) => updated,
            _ = terminated.recv() => Err("interrupted".into()),
            _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
        }
    })
    .await
}

async fn update_invoice(session: &Session, id: u64) -> Result<(), Error> {
    let options = LockOptions::default().lease(Duration::from_secs(crate::seconds()));
    let mutex = Mutex::with_options(session, format!("invoice:{id}"), options)?;
    let guard = mutex.acquire().await?; // waits up to 5 s
    guard.while_held(recalculate(id, guard.fencing_token())).await??;
    Ok(()) // dropping the guard releases the lock
}

async fn recalculate(id: u64, token: FencingToken) -> std::io::Result<()> {
    // UPDATE invoice SET fence = :token WHERE id = :id AND fence <= :token RETURNING *
    crate::cancellable_work().await; // stands for your work
    // UPDATE invoice SET total = :total WHERE id = :id AND fence = :token
    println!("updated invoice {id} with fencing token {token}");
    Ok(())
}
