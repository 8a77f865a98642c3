//! A web service that works on at most four requests of each tenant at a time, in all of its processes together.
//!
//! ```sh
//! scripts/with-redis bash # a shell with a Redis server
//! cargo build -p leasehold-examples --bin tenant_limit
//! target/debug/tenant_limit 127.0.0.1:8081 &
//! target/debug/tenant_limit 127.0.0.1:8082 &
//! curl -Zsi -H 'X-Tenant: a' 'http://127.0.0.1:8081/?[1-20]' # some are refused with 503
//! curl -i -H 'X-Tenant: b' http://127.0.0.1:8082/ # another tenant is served
//! curl -N -H 'X-Tenant: c' http://127.0.0.1:8081/ticks # a stream counts until it ends
//! ```

use std::convert::Infallible;
use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::routing::get;
use futures_util::{StreamExt, stream};
use leasehold::{LockOptions, PermitLayer, Semaphore, Session};
use leasehold_examples::Failure;
use leasehold_examples::program::{exit, session_builder, until_interrupted, with_session};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> ExitCode {
    exit("tenant_limit", run().await)
}

async fn run() -> Result<(), Failure> {
    let address = std::env::args().nth(1).ok_or("usage: tenant_limit ADDRESS")?;
    with_session(session_builder()?, async |session| {
        let listener = TcpListener::bind(&address).await?;
        println!("listening on {}", listener.local_addr()?);
        until_interrupted(async { Ok(axum::serve(listener, service(session)).await?) }).await
    })
    .await
}

fn service(session: &Session) -> Router {
    let options = LockOptions::default()
        .max_wait(Duration::from_millis(200)) // then the request is refused
        .lease(Duration::from_secs(3)); // the permits of a killed process are free after this time
    let session = session.clone();
    let limit = PermitLayer::new(move |request: &Request| {
        let tenant = request.headers().get("x-tenant").map_or(&b"none"[..], |it| it.as_bytes());
        let name = [b"tenant:", tenant].concat();
        Semaphore::with_options(&session, name, 4, options.clone())?.with_lowest_limit().many(1)
    });
    let limit = limit
        .fail_open() // without Redis, serve all requests instead of none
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
