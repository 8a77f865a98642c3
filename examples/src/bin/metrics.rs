//! Puts locks under load and serves their metrics to Prometheus.
//!
//! ```text
//! scripts/with-redis cargo run -p leasehold-examples --bin metrics [127.0.0.1:9464]
//! prometheus --config.file=examples/metrics/prometheus.yml --storage.tsdb.path=/tmp/prometheus
//! ```
//!
//! The alert rules (`alerts.yml`) and the Grafana dashboard (`dashboard.json`) are also in `examples/metrics/`. Import
//! the dashboard into Grafana to watch the load: customers who wait for a product and sometimes give up, reports that
//! share two permits, readers and a writer of a catalogue, and two jobs that keep losing their locks.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use leasehold::{LockOptions, Mutex, RwLock, Semaphore, Session};
use leasehold_examples::Failure;
use leasehold_examples::program::{exit, session_builder, until_interrupted, with_session};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::task::JoinSet;
use tokio::time::sleep;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Upper bounds in seconds, from one round trip up to the default `hold_at_most`.
const BUCKETS: [f64; 12] =
    [0.001, 0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 5.0, 10.0, 30.0, 120.0, 600.0];

#[tokio::main]
async fn main() -> ExitCode {
    exit("metrics", run().await)
}

async fn run() -> Result<(), Failure> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9464".to_owned());
    let address: SocketAddr = address.parse().map_err(|_| "usage: metrics [ADDRESS:PORT]")?;
    // Install the exporter before the first session. Earlier values would be missing.
    PrometheusBuilder::new().set_buckets(&BUCKETS)?.with_http_listener(address).install()?;
    with_session(session_builder()?, async |session| {
        println!("metrics at http://{address}/metrics; stop with Ctrl-C");
        until_interrupted(load(session)).await
    })
    .await
}

async fn load(session: &Session) -> Result<(), Failure> {
    let mut tasks = JoinSet::new();
    start(&mut tasks, session, 8, buy_a_product);
    start(&mut tasks, session, 4, write_a_report);
    start(&mut tasks, session, 4, read_the_catalogue);
    start(&mut tasks, session, 1, update_the_catalogue);
    start(&mut tasks, session, 1, export_until_the_operator_intervenes);
    start(&mut tasks, session, 1, hang_in_an_import);
    tasks.join_all().await;
    Ok(())
}

/// Repeats a job in several tasks. Errors are not printed, because the metrics count them. Stop Redis to see that.
fn start<F>(tasks: &mut JoinSet<()>, session: &Session, count: u64, job: fn(Session, u64) -> F)
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    for first in 0..count {
        let session = session.clone();
        tasks.spawn(async move {
            for round in first.. {
                if job(session.clone(), round).await.is_err() {
                    sleep(50 * MS).await;
                }
            }
        });
    }
}

/// Uses many locks of one class. The metrics show the class `checkout`, not the single products.
async fn buy_a_product(session: Session, round: u64) -> Result<(), Failure> {
    let options = LockOptions::default().class("checkout").max_wait(100 * MS);
    let product = Mutex::with_options(&session, format!("product:{}", round % 3), options)?;
    let guard = product.acquire().await?;
    work(round, 60 * MS).await;
    Ok(guard.release().await?)
}

async fn write_a_report(session: Session, round: u64) -> Result<(), Failure> {
    let printers =
        Semaphore::with_options(&session, "printers", 2, LockOptions::default().class("reports"))?
            .with_lowest_limit();
    let permit = printers.acquire().await?;
    work(round, 400 * MS).await;
    Ok(permit.release().await?)
}

async fn read_the_catalogue(session: Session, round: u64) -> Result<(), Failure> {
    let catalogue =
        RwLock::with_options(&session, "catalogue", LockOptions::default().class("catalogue"))?;
    let guard = catalogue.read().acquire().await?;
    work(round, 50 * MS).await;
    Ok(guard.release().await?)
}

async fn update_the_catalogue(session: Session, round: u64) -> Result<(), Failure> {
    sleep(SECOND / 2).await;
    let catalogue =
        RwLock::with_options(&session, "catalogue", LockOptions::default().class("catalogue"))?;
    let guard = catalogue.write().acquire().await?;
    work(round, 20 * MS).await;
    Ok(guard.release().await?)
}

/// Loses its lock after a second, because an operator releases it by force.
async fn export_until_the_operator_intervenes(session: Session, _: u64) -> Result<(), Failure> {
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
async fn hang_in_an_import(session: Session, _: u64) -> Result<(), Failure> {
    let options = LockOptions::default().class("import").lease(SECOND).hold_at_most(3 * SECOND);
    let guard = Mutex::with_options(&session, "import", options)?.acquire().await?;
    Ok(guard.while_held(std::future::pending()).await?)
}

/// Sleeps for a time that is below `most` and differs from round to round.
async fn work(round: u64, most: Duration) {
    sleep(most.mul_f64((round * 7919 % 100) as f64 / 100.0)).await;
}
