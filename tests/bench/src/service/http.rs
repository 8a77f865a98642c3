//! An axum service, and requests that arrive at a fixed rate without waiting for each other.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::Request;
use axum::routing::get;
use axum::serve::ListenerExt;
use leasehold::{PermitLayer, Semaphore, Session};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::load::{Load, Sample};
#[allow(unused_imports, reason = "earlier releases have the method")]
use crate::lowest_limit::LowestLimit;

const INTERVAL: Duration = Duration::from_millis(1);
const WARM_UP: Duration = Duration::from_millis(100);
const LIMIT: u32 = 100;
const BODY: &str = "served";

struct Client {
    server: SocketAddr,
    idle: Mutex<Vec<TcpStream>>,
}

pub async fn run(load: &Load, has_layer: bool) -> Sample {
    let mut router = Router::new().route("/", get(async || BODY));
    if has_layer {
        let session = Session::connect(&load.url).await.expect("a server");
        let limit =
            Semaphore::new(&session, "requests", LIMIT).expect("a valid limit").with_lowest_limit();
        router = router.layer(PermitLayer::new(move |_: &Request| limit.many(1)).for_http());
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let server = listener.local_addr().expect("an address");
    let listener = listener.tap_io(|stream| stream.set_nodelay(true).expect("a socket"));
    tokio::spawn(axum::serve(listener, router).into_future());

    let client = Arc::new(Client { server, idle: Mutex::default() });
    client.offer(WARM_UP).await;
    Sample { latencies: client.offer(load.window).await, ..Sample::default() }
}

impl Client {
    /// Returns the latency of each request.
    async fn offer(self: &Arc<Self>, window: Duration) -> Vec<Duration> {
        let client = self.clone();
        // On a thread of its own, so that a stall of the runtime counts as latency.
        let arrivals = tokio::task::spawn_blocking(move || {
            let mut next = Instant::now();
            let end = next + window;
            let mut requests = JoinSet::new();
            while next < end {
                requests.spawn(client.clone().request(Instant::now()));
                next += INTERVAL;
                std::thread::sleep(next.saturating_duration_since(Instant::now()));
            }
            requests
        });
        arrivals.await.expect("no panic").join_all().await
    }

    async fn request(self: Arc<Self>, arrived: Instant) -> Duration {
        let idle = self.idle.lock().expect("no panic").pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => TcpStream::connect(self.server).await.expect("a server"),
        };
        stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.expect("a connection");
        let mut response = Vec::with_capacity(1024);
        while !response.ends_with(BODY.as_bytes()) {
            let read = stream.read_buf(&mut response).await.expect("a connection");
            assert!(read > 0 && response.starts_with(b"HTTP/1.1 200"), "a request has failed");
        }
        self.idle.lock().expect("no panic").push(stream);
        arrived.elapsed()
    }
}
