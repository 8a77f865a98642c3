use std::time::Duration;

use axum::{Router, extract::Request, routing::get, serve::ListenerExt};
use leasehold::{LockOptions, PermitLayer, Semaphore, Session};
use tokio::signal::unix::{SignalKind, signal};

fn service(session: Session) -> Router {
    let options = LockOptions::default()
        .max_wait(Duration::from_secs(crate::seconds()))
        .lease(Duration::from_secs(3)); // the permits of a killed process are free after this time
    let limit = PermitLayer::new(move |request: &Request| {
        let tenant = request.headers().get("x-tenant").map_or(&b"none"[..], |it| it.as_bytes());
        let name = [b"tenant:", tenant].concat();
        Semaphore::with_options(&session, name, 4, options.clone())?.many(1)
    });
    Router::new().route("/", get(crate::cancellable_work)).layer(limit.for_http())
}

#[tokio::main]
pub(crate) async fn start() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminated = signal(SignalKind::terminate())?;
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let deadline = async move {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
        drop(stop); // the server accepts no more requests
        tokio::time::sleep(Duration::from_secs(crate::seconds())).await; // those in flight get this long
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("listening on {}", listener.local_addr()?);
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    Session::run(crate::url(), async |session| {
        let server = axum::serve(listener, service(session.clone()))
            .with_graceful_shutdown(async { stopped.await.unwrap_or_default() });
        tokio::select! {
            served = server => Ok(served?),
            () = deadline => Ok(session.shutdown(Duration::from_secs(5)).await?),
        }
    })
    .await
}
