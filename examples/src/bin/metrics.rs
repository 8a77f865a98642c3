//! Puts locks under load and serves their metrics to Prometheus: customers who wait for a product and sometimes give up,
//! reports that share two permits, readers and a writer of a catalogue, bursts of mail that are throttled, two jobs
//! that keep losing their locks, and a queue of webhooks.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["metrics", "mutex", "queue", "rwlock", "semaphore"] }
//! metrics-exporter-prometheus = { version = "0.19", default-features = false, features = ["http-listener"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run`, and stop it with Ctrl-C or SIGTERM. It listens on 127.0.0.1:9464,
//! or on the address in its argument. The folder `examples/metrics` of the repository has a configuration for Prometheus,
//! alert rules and a Grafana dashboard.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold::{JobQueue, LockOptions, Mutex, RwLock, Semaphore, Session};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::sleep;

type Error = Box<dyn std::error::Error + Send + Sync>;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Upper bounds in seconds, from one round trip up to the default `hold_at_most`.
const BUCKETS: [f64; 24] = [
    0.001, 0.002, 0.003, 0.005, 0.01, 0.015, 0.025, 0.05, 0.1, 0.15, 0.25, 0.5, 1.0, 1.5, 2.5, 5.0,
    10.0, 15.0, 30.0, 60.0, 120.0, 180.0, 300.0, 600.0,
];

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9464".to_owned());
    let address: SocketAddr = address.parse().map_err(|_| "usage: metrics [ADDRESS:PORT]")?;
    // Install the exporter before the first session. Earlier values would be missing.
    PrometheusBuilder::new().set_buckets(&BUCKETS)?.with_http_listener(address).install()?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    Session::run(&url, async |session| {
        println!("metrics at http://{address}/metrics");
        tokio::select! {
            () = load(&session) => {}
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
        Ok(())
    })
    .await
}

async fn load(session: &Session) {
    let mut tasks = JoinSet::new();
    start(&mut tasks, session, 8, buy_a_product);
    start(&mut tasks, session, 4, write_a_report);
    start(&mut tasks, session, 4, read_the_catalogue);
    start(&mut tasks, session, 1, update_the_catalogue);
    start(&mut tasks, session, 1, send_a_newsletter);
    start(&mut tasks, session, 1, export_until_the_operator_intervenes);
    start(&mut tasks, session, 1, hang_in_an_import);
    start(&mut tasks, session, 1, push_a_webhook);
    start(&mut tasks, session, 1, send_webhooks);
    tasks.join_all().await;
}

/// Repeats a job in several tasks. Errors are not printed, because the metrics count them. Stop Redis to see that.
fn start<F>(tasks: &mut JoinSet<()>, session: &Session, count: u64, job: fn(Session, u64) -> F)
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    for first in 0..count {
        let session = session.clone();
        tasks.spawn(async move {
            for round in first..u64::MAX {
                if job(session.clone(), round).await.is_err() {
                    sleep(50 * MS).await;
                }
            }
        });
    }
}

/// Uses many locks of one class. The metrics show the class `checkout`, not the single products.
async fn buy_a_product(session: Session, round: u64) -> Result<(), Error> {
    let options = LockOptions::default().class("checkout").max_wait(100 * MS);
    let product = Mutex::with_options(&session, format!("product:{}", round % 3), options)?;
    let guard = product.acquire().await?;
    Ok(guard.while_held(work(round, 60 * MS)).await?)
}

async fn write_a_report(session: Session, round: u64) -> Result<(), Error> {
    let printers =
        Semaphore::with_options(&session, "printers", 2, LockOptions::default().class("reports"))?;
    let permit = printers.acquire().await?;
    Ok(permit.while_held(work(round, 400 * MS)).await?)
}

async fn read_the_catalogue(session: Session, round: u64) -> Result<(), Error> {
    let catalogue =
        RwLock::with_options(&session, "catalogue", LockOptions::default().class("catalogue"))?;
    let guard = catalogue.read().acquire().await?;
    Ok(guard.while_held(work(round, 50 * MS)).await?)
}

async fn update_the_catalogue(session: Session, round: u64) -> Result<(), Error> {
    sleep(SECOND / 2).await;
    let catalogue =
        RwLock::with_options(&session, "catalogue", LockOptions::default().class("catalogue"))?;
    let guard = catalogue.write().acquire().await?;
    Ok(guard.while_held(work(round, 20 * MS)).await?)
}

/// Asks for permits faster than they are released, so the session throttles: most mails wait in the process, not in Redis.
async fn send_a_newsletter(session: Session, _: u64) -> Result<(), Error> {
    let options = LockOptions::default().class("newsletter").max_wait(200 * MS);
    let relays = Semaphore::with_options(&session, "relays", 4, options)?;
    let mut mails = JoinSet::<Result<(), Error>>::new();
    for recipient in 0..2000 {
        let acquire = relays.acquire();
        mails.spawn(async move {
            let permit = acquire.await?;
            Ok(permit.while_held(work(recipient, 50 * MS)).await?)
        });
        sleep(2 * MS).await;
    }
    let sent = mails.join_all().await;
    sleep(10 * SECOND).await;
    sent.into_iter().collect()
}

/// Loses its lock after a second, because an operator releases it by force.
async fn export_until_the_operator_intervenes(session: Session, _: u64) -> Result<(), Error> {
    let lock = Mutex::with_options(&session, "export", LockOptions::default().class("export"))?;
    let guard = lock.acquire().await?;
    let operator = async {
        sleep(SECOND).await;
        lock.force_release(|_| true).await
    };
    let (exported, released) = tokio::join!(guard.while_held(sleep(60 * SECOND)), operator);
    released?;
    Ok(exported?)
}

/// Loses its lock after three seconds, because it reaches `hold_at_most`.
async fn hang_in_an_import(session: Session, _: u64) -> Result<(), Error> {
    let options = LockOptions::default().class("import").lease(SECOND).hold_at_most(3 * SECOND);
    let guard = Mutex::with_options(&session, "import", options)?.acquire().await?;
    Ok(guard.while_held(std::future::pending()).await?)
}

async fn push_a_webhook(session: Session, round: u64) -> Result<(), Error> {
    work(round, 200 * MS).await;
    let queue = JobQueue::new(&session, "example-webhooks")?;
    Ok(queue.push(&format!("customer:{}", round % 5), "an invoice was paid").await?)
}

async fn send_webhooks(session: Session, _: u64) -> Result<(), Error> {
    let send = async |_| {
        sleep(150 * MS).await;
        Ok(())
    };
    Ok(JobQueue::new(&session, "example-webhooks")?.work(2, send).await?)
}

/// Sleeps for a time that is below `most` and differs from round to round.
async fn work(round: u64, most: Duration) {
    sleep(most.mul_f64((round * 7919 % 100) as f64 / 100.0)).await;
}
