use std::time::Duration;

use leasehold::{LockOptions, Mutex, Session};
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error>;

#[tokio::main]
pub(crate) async fn start() -> Result<(), Error> {
    let mut terminated = signal(SignalKind::terminate())?;
    let session = Session::connect(crate::url()).await?;
    let result = tokio::select! {
        done = work(&session) => done,
        _ = terminated.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    };
    let drained = session.drain(Duration::from_secs(crate::seconds())).await;
    result?;
    Ok(drained?)
}

async fn work(session: &Session) -> Result<(), Error> {
    let mutex = Mutex::with_options(session, "export", LockOptions::default().wait_forever())?;
    loop {
        let guard = mutex.acquire().await?;
        let export = tokio::task::spawn_blocking(move || {
            crate::work(); // stands for your work
            drop(guard);
        });
        export.await?;
    }
}
