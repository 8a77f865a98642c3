//! An ordinary service: axum pushes JSON events to a job queue, a spawned worker delivers them, and a periodic job reports
//! the backlog. On SIGTERM, it refuses no request that it has begun, and cancels no delivery.
//!
//! To adapt the example, replace `deliver`, and authenticate the requests. If Redis has replicas, set
//! `QueueOptions::wait_replicas`, or a failover can lose events that the service has accepted.
//!
//! ```toml
//! [dependencies]
//! anyhow = "1"
//! axum = "0.8"
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["leader", "queue"] }
//! serde_json = "1"
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! ```sh
//! REDIS_URL=redis://127.0.0.1/ cargo run -- 127.0.0.1:8080
//! curl 127.0.0.1:8080/events/acme/invoice-17-paid -d '{"type": "paid"}'    # customer and id
//! ```

use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::serve::ListenerExt;
use leasehold::queue::{Delivery, Failure, PushError};
use leasehold::{Job, JobQueue, Schedule, Session};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// These jobs mostly wait, and a receiver that hangs keeps a slot until its timeout.
const SLOTS: usize = 256;

/// The time for requests to finish, so that a stalled client does not use up that of the drain.
const REQUEST_GRACE: Duration = Duration::from_secs(20);

/// Longer than a job, and shorter than the 30 s that Kubernetes allows after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);

/// Add your database pool and your HTTP client.
#[derive(Clone)]
struct App {
    queue: JobQueue,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let url = std::env::var("REDIS_URL").context("REDIS_URL is not set")?;
    let session = Session::builder(url)?.connect_lazy()?;
    let queue = JobQueue::new(&session, "events")?.on_error(|error| eprintln!("{error}"));
    let app = App { queue };

    let address = std::env::args().nth(1).unwrap_or("127.0.0.1:8080".into());
    let listener = TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    let router =
        Router::new().route("/events/{customer}/{id}", post(accept)).with_state(app.clone());
    let (stop_server, stopped) = oneshot::channel::<()>();
    let server = axum::serve(listener, router)
        .with_graceful_shutdown(async { stopped.await.unwrap_or_default() });
    let server = tokio::spawn(server.into_future());

    let mut tasks = JoinSet::new();
    tasks.spawn(work(app.clone()));
    tasks.spawn(report_periodically(app, session.clone()));
    tokio::select! {
        Some(ended) = tasks.join_next() => ended??,
        _ = terminated.recv() => {}
        _ = interrupted.recv() => {}
    }
    let signalled = Instant::now();
    // 1. Ending the worker's task starts no more jobs. Those that are running go on.
    tasks.shutdown().await;
    // 2. The requests in flight finish while the session still takes their pushes.
    drop(stop_server);
    if timeout(REQUEST_GRACE, server).await.is_err() {
        eprintln!("some requests have not finished");
    }
    // 3. The drain waits for the running jobs. When it ends, pushes fail.
    Ok(session.drain(STOP_TIMEOUT.saturating_sub(signalled.elapsed())).await?)
}

/// The id makes it safe for a client to repeat its request after a 429, a 503 or a broken connection.
async fn accept(
    State(app): State<App>,
    Path((customer, id)): Path<(String, String)>,
    event: Bytes,
) -> StatusCode {
    // A job that nobody can read would block its customer.
    if serde_json::from_slice::<Value>(&event).is_err() {
        return StatusCode::BAD_REQUEST;
    }
    match app.queue.push_once(&customer, &id, event).await {
        Ok(_) => StatusCode::ACCEPTED,
        Err(PushError::Config(_)) => StatusCode::BAD_REQUEST,
        Err(PushError::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
        Err(PushError::KeyFull { .. }) => StatusCode::TOO_MANY_REQUESTS,
        Err(error) => {
            eprintln!("{error}");
            StatusCode::SERVICE_UNAVAILABLE
        }
    }
}

async fn work(app: App) -> anyhow::Result<()> {
    let queue = app.queue.clone();
    // Each run gets a clone of the handler, and with it of `app`.
    let handler = async move |job: Delivery| {
        let event = serde_json::from_slice(job.payload()).map_err(Failure::permanent)?;
        Ok(app.deliver(&job, event).await?) // `?` makes the error a `Failure` that is retried
    };
    Ok(queue.work(SLOTS, handler).await?)
}

async fn report_periodically(app: App, session: Session) -> anyhow::Result<()> {
    let job = Job::new(&session, "backlog-report", Schedule::every(Duration::from_secs(5)))?
        .on_error(|error| eprintln!("{error}"));
    // Unlike a handler, this closure borrows `app`, and can't return an error.
    let reporting = job.run(async |_| {
        if let Err(error) = app.report().await {
            eprintln!("{error:#}");
        }
    });
    Ok(reporting.await?)
}

impl App {
    /// Stands for your work, such as a request with a timeout. It can run again after a crash.
    async fn deliver(&self, job: &Delivery, event: Value) -> anyhow::Result<()> {
        println!("started {:?} {:?} of the type {}", job.key(), job.id(), event["type"]);
        tokio::time::sleep(Duration::from_millis(500)).await;
        println!("finished {:?} {:?}", job.key(), job.id());
        Ok(())
    }

    async fn report(&self) -> anyhow::Result<()> {
        let status = self.queue.status().await.context("no report this time")?;
        println!("backlog: {} events", status.jobs);
        Ok(())
    }
}
