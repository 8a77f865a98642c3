//! An axum service with a deadpool pool and a configuration file. It charges each order once, even if the customer clicks
//! twice and the requests reach different replicas.
//!
//! ```toml
//! [dependencies]
//! axum = "0.8"
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["deadpool", "mutex", "serde"] }
//! serde = { version = "1", features = ["derive"] }
//! serde_json = "1"
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, and stop it with Ctrl-C or SIGTERM. To change the settings, save
//! `DEFAULT_CONFIG` in a file, and use `cargo run -- config.json`. This pays for one order five times at once:
//!
//! ```sh
//! curl -Zs -X POST 'http://127.0.0.1:8080/orders/42/pay?[1-5]'
//! ```

use std::io::Read;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::serve::ListenerExt;
use leasehold::deadpool_redis::{self, Pool, Runtime};
use leasehold::redis::AsyncCommands;
use leasehold::{AcquireError, LockOptions, Mutex, Session};
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

type Error = Box<dyn std::error::Error + Send + Sync>;

const MAX_CONFIG_BYTES: u64 = 1 << 20;

const DEFAULT_CONFIG: &str = r#"{
    "listen": "127.0.0.1:8080",
    "pool_size": 8,
    "order_lock": { "lease": "10s", "max_wait": "2s", "label": "payments" }
}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    listen: String,
    /// For the service's own commands. Requests that wait for a lock need none of these connections.
    pool_size: usize,
    order_lock: LockOptions,
    /// How long payments may take to finish after a signal. Default: 20.
    grace_seconds: Option<u64>,
}

#[derive(Clone)]
struct App {
    session: Session,
    pool: Pool,
    order_lock: LockOptions,
    /// Its channel closes when the last payment has ended.
    _in_use: mpsc::Sender<()>,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let Config { listen, pool_size, order_lock, grace_seconds } = read_config()?;
    let redis = deadpool_redis::Config::from_url(url);
    // The session gets the pool's server, database and credentials, and opens connections of its own.
    let builder = Session::deadpool_builder(&redis)?.prefix("example:");
    let pool = redis.builder()?.max_size(pool_size).runtime(Runtime::Tokio1).build()?;

    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let (stop, stopped) = oneshot::channel::<()>();
    let deadline = async move {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        drop(stop); // the server accepts no more requests
        tokio::time::sleep(Duration::from_secs(grace_seconds.unwrap_or(20))).await;
    };

    builder
        .run(async |session| {
            let (_in_use, mut unused) = mpsc::channel(1);
            let app = App { session, pool, order_lock, _in_use };
            let router = Router::new().route("/orders/{id}/pay", post(pay)).with_state(app);
            let listener = TcpListener::bind(listen).await?;
            println!("listening on {}", listener.local_addr()?);
            let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
            let serving = async {
                let stopped = async { stopped.await.unwrap_or_default() };
                axum::serve(listener, router).with_graceful_shutdown(stopped).await?;
                // Payments whose clients have left finish too. Then `run` shuts the session down.
                unused.recv().await;
                Ok(())
            };
            tokio::select! {
                served = serving => served,
                () = deadline => Err("some requests did not finish in time".into()),
            }
        })
        .await
}

fn read_config() -> Result<Config, Error> {
    let Some(path) = std::env::args().nth(1) else {
        return Ok(serde_json::from_str(DEFAULT_CONFIG)?);
    };
    Ok(read_file(&path).map_err(|error| format!("{path}: {error}"))?)
}

fn read_file(path: &str) -> Result<Config, Error> {
    let mut text = String::new();
    std::fs::File::open(path)?.take(MAX_CONFIG_BYTES + 1).read_to_string(&mut text)?;
    if text.len() as u64 > MAX_CONFIG_BYTES {
        return Err("the file has more than 1 MiB".into());
    }
    // Some editors begin a file with a byte order mark.
    Ok(serde_json::from_str(text.trim_start_matches('\u{feff}'))?)
}

async fn pay(State(app): State<App>, Path(order): Path<u64>) -> (StatusCode, &'static str) {
    // axum drops a handler whose client disconnects. In a task of its own, the payment is not stopped halfway.
    let paid = tokio::spawn(pay_once(app, order)).await.unwrap_or_else(|panic| Err(panic.into()));
    match paid {
        Ok(answer) => (StatusCode::OK, answer),
        Err(error) if matches!(error.downcast_ref(), Some(AcquireError::TimedOut { .. })) => {
            (StatusCode::CONFLICT, "another payment of this order is in progress\n")
        }
        Err(error) => {
            eprintln!("order {order}: {error}");
            (StatusCode::SERVICE_UNAVAILABLE, "try again later\n")
        }
    }
}

async fn pay_once(app: App, order: u64) -> Result<&'static str, Error> {
    let mutex = Mutex::with_options(&app.session, format!("order:{order}"), app.order_lock)?;
    // Acquire the lock first, so that waiting requests occupy no connection of the pool.
    let guard = mutex.acquire().await?;
    let (mut redis, key) = (app.pool.get().await?, format!("example:paid:{order}"));
    let is_paid: bool = redis.exists(&key).await?;
    if !is_paid {
        guard.while_held(charge(order)).await?;
        let () = redis.set(&key, true).await?;
    }
    Ok(if is_paid { "already paid\n" } else { "charged\n" })
}

/// Stands for your payment provider. Send it the order as an idempotency key: a crash can still repeat this call.
async fn charge(order: u64) {
    tokio::time::sleep(Duration::from_millis(200)).await;
    println!("order {order} is charged");
}
