//! A gRPC service that works on at most four calls of each tenant at a time, in all of its processes together.
//!
//! Copy this file, `build.rs` and `shop.proto` into a new project, and add:
//!
//! ```toml
//! [dependencies]
//! futures-util = "0.3"
//! http = "1"
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["http"] }
//! prost = "0.14"
//! tokio = { version = "1", features = ["full"] }
//! tonic = "0.14"
//! tonic-health = "0.14"
//! tonic-prost = "0.14"
//!
//! [build-dependencies]
//! protox = "0.10"
//! tonic-prost-build = "0.14"
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, and stop it with Ctrl-C or SIGTERM. A second process needs another
//! address: `cargo run -- 127.0.0.1:50052`. After a signal, the calls in flight get 20 seconds to finish, or as many as a
//! second argument says.
//!
//! ```sh
//! grpcurl -plaintext -proto shop.proto -H 'x-tenant: a' 127.0.0.1:50051 shop.Orders/Place
//! grpcurl -plaintext -proto shop.proto -H 'x-tenant: a' 127.0.0.1:50051 shop.Orders/Follow # a fifth one is refused
//! ```

use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use leasehold::{LockOptions, PermitLayer, Semaphore, Session};
use shop::orders_server::{Orders, OrdersServer};
use shop::{Order, Progress};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tonic_health::ServingStatus;

#[allow(unreachable_pub, clippy::too_many_lines, reason = "it is generated")]
mod shop {
    tonic::include_proto!("shop");
}

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:50051".to_owned());
    // The session's shutdown can take 5 s more. Together they stay below the 30 s that Kubernetes allows after SIGTERM.
    let grace = std::env::args().nth(2).map_or(Ok(20), |seconds| seconds.parse());
    let grace = Duration::from_secs(grace.map_err(|_| "usage: grpc_limit [ADDRESS [SECONDS]]")?);
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let (mut reporter, health) = tonic_health::server::health_reporter();
    let (stop, stopped) = oneshot::channel::<()>();
    let deadline = async move {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        reporter.set_service_status("", ServingStatus::NotServing).await;
        reporter.clear_service_status("").await; // ends the streams of clients that watch it
        drop(stop); // the server accepts no more calls
        tokio::time::sleep(grace).await;
    };
    Session::run(&url, async |session| {
        let ending = session.clone();
        let listener = TcpListener::bind(&address).await;
        let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
        println!("listening on {}", listener.local_addr()?);
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let options = LockOptions::default()
            .max_wait(Duration::from_millis(200)) // then the call is refused
            .lease(Duration::from_secs(3)); // the permits of a killed process are free after this time
        let limit = PermitLayer::optional(move |request: &http::Request<_>| {
            if request.uri().path().starts_with("/grpc.health.") {
                return Ok(None);
            }
            // Use the authenticated tenant here: a client can send any header.
            let tenant = request.headers().get("x-tenant").map_or(&b"none"[..], |it| it.as_bytes());
            let name = [b"tenant:", tenant].concat();
            let limit = Semaphore::with_options(&session, name, 4, options.clone())?;
            limit.many(1).map(Some)
        });
        let server = Server::builder()
            .initial_connection_window_size(256 << 20) // room for the messages of waiting calls
            .layer(limit.for_grpc().hold_until_body_ends()) // streams count too
            .add_service(health)
            .add_service(OrdersServer::new(Shop))
            .serve_with_incoming_shutdown(incoming, async { stopped.await.unwrap_or_default() });
        tokio::select! {
            served = server => served?,
            () = deadline => {
                eprintln!("cutting the calls that are still running");
                ending.shutdown(Duration::from_secs(5)).await?; // releases their permits
            }
        }
        Ok(())
    })
    .await
}

struct Shop;

#[tonic::async_trait]
impl Orders for Shop {
    type FollowStream = BoxStream<'static, Result<Progress, Status>>;

    async fn place(&self, _: Request<Order>) -> Result<Response<Progress>, Status> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok(Response::new(Progress { step: 1 }))
    }

    async fn follow(&self, _: Request<Order>) -> Result<Response<Self::FollowStream>, Status> {
        let steps = stream::iter(1..=300).then(async |step| {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(Progress { step })
        });
        Ok(Response::new(steps.boxed()))
    }
}
