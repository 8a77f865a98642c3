use std::time::Duration;

use axum::{Router, extract::State, http::StatusCode, routing::get};
use leasehold::{Semaphore, Session};
use tokio::signal::unix::{SignalKind, signal};

async fn render(State(limit): State<Semaphore>) -> Result<(), StatusCode> {
    let permit = limit.acquire().await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    let work = tokio::task::spawn_blocking(move || {
        crate::work(); // stands for your work
        drop(permit);
    });
    work.await.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

#[tokio::main]
pub(crate) async fn start() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminated = signal(SignalKind::terminate())?;
    let session = Session::connect(crate::url()).await?;
    let limit = Semaphore::new(&session, "renders", 4)?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("listening on {}", listener.local_addr()?);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(listener, Router::new().route("/", get(render)).with_state(limit))
        .with_graceful_shutdown(async { stopped.await.unwrap_or_default() });
    let server = tokio::spawn(server.into_future());
    tokio::select! {
        _ = terminated.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    drop(stop);
    if let Err(error) = session.drain(Duration::from_secs(crate::seconds())).await {
        eprintln!("{error}");
        std::process::exit(1); // the permits are no longer renewed, so their work must end
    }
    tokio::time::timeout(Duration::from_secs(3), server).await.ok(); // sends the last responses
    Ok(())
}
