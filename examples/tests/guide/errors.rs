use std::time::Duration;

use leasehold::Session;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
pub(crate) async fn start() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminated = signal(SignalKind::terminate())?;
    let builder = Session::builder(crate::url())?.on_event(|event| eprintln!("{event}"));
    let session = builder.connect_lazy()?;
    tokio::select! {
        () = std::future::pending() => {} // stands for your service
        _ = terminated.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    session.shutdown(Duration::from_secs(5)).await?;
    Ok(())
}
