//! A web service that works on at most four requests of each tenant at a time, in all of its processes together.
//!
//! ```toml
//! [dependencies]
//! axum = "0.8"
//! futures-util = "0.3"
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["http"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, and stop it with Ctrl-C or SIGTERM. A second process needs another
//! address: `cargo run -- 127.0.0.1:8082`. After a signal, the requests in flight get 20 seconds to finish, or as many as a
//! second argument says.
//!
//! ```sh
//! curl -Zsi -H 'X-Tenant: a' 'http://127.0.0.1:8081/?[1-20]' # some are refused with 503
//! curl -i -H 'X-Tenant: b' http://127.0.0.1:8081/            # another tenant is served
//! curl -N -H 'X-Tenant: c' http://127.0.0.1:8081/ticks       # a stream counts until it ends
//! ```

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::routing::get;
use axum::serve::ListenerExt;
use futures_util::{StreamExt, stream};
use leasehold::{LockOptions, PermitLayer, Semaphore, Session};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8081".to_owned());
    // The session's shutdown can take 5 s more. Together they stay below the 30 s that Kubernetes allows after SIGTERM.
    let grace = std::env::args().nth(2).map_or(Ok(20), |seconds| seconds.parse());
    let grace = Duration::from_secs(grace.map_err(|_| "usage: tenant_limit [ADDRESS [SECONDS]]")?);
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let (stop, stopped) = oneshot::channel::<()>();
    let deadline = async move {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        drop(stop); // the server accepts no more requests
        tokio::time::sleep(grace).await;
    };
    Session::run(&url, async |session| {
        let listener = TcpListener::bind(&address).await?;
        println!("listening on {}", listener.local_addr()?);
        let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
        let server = axum::serve(listener, service(&session))
            .with_graceful_shutdown(async { stopped.await.unwrap_or_default() });
        tokio::select! {
            served = server => served?,
            () = deadline => {
                eprintln!("cutting the requests that are still running");
                session.shutdown(Duration::from_secs(5)).await?; // releases their permits
            }
        }
        Ok(())
    })
    .await
}

fn service(session: &Session) -> Router {
    let options = LockOptions::default()
        .max_wait(Duration::from_millis(200)) // then the request is refused
        .lease(Duration::from_secs(3)); // the permits of a killed process are free after this time
    let session = session.clone();
    let limit = PermitLayer::new(move |request: &Request| {
        // Use the authenticated tenant here: a client can send any header, and each name keeps two keys for an hour.
        let tenant = request.headers().get("x-tenant").map_or(&b"none"[..], |it| it.as_bytes());
        let name = [b"tenant:", tenant].concat();
        Semaphore::with_options(&session, name, 4, options.clone())?.many(1)
    });
    let limit = limit
        .passing(Duration::from_millis(100)) // pass permits from request to request, without asking Redis
        .fail_open_after(Duration::from_secs(2)) // without Redis, serve all requests instead of none
        .for_http() // refuse with 503 and Retry-After
        .hold_until_body_ends(); // streams count too
    Router::new().route("/", get(work)).route("/ticks", get(ticks)).layer(limit)
}

async fn work() -> &'static str {
    tokio::time::sleep(Duration::from_millis(100)).await;
    "done\n"
}

/// Streams a line each second, for five minutes.
async fn ticks() -> Body {
    Body::from_stream(stream::iter(1..=300).then(async |tick| {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok::<_, Infallible>(format!("{tick}\n"))
    }))
}
