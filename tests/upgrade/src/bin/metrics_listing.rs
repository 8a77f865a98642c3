//! Lists the metrics of leasehold with their types, labels and label values. It uses every primitive and brings about
//! every outcome on empty servers. Its arguments are the URLs of three, for the sake of the quorum lock. `scripts/api`
//! also builds it against the last release.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold::{
    FairLock, LockOptions, Mutex, QuorumLock, RwLock, Semaphore, Session, SessionBuilder, redis,
};
use leasehold_runtime::engine::acquire_or_bypass_after;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const MS: Duration = Duration::from_millis(1);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let recorder = PrometheusBuilder::new().set_buckets(&[1.0])?.install_recorder()?;
    let urls: Vec<_> = std::env::args().skip(1).collect();
    let mut sessions = Vec::new();
    for url in &urls {
        sessions.push(builder(url)?.connect().await?);
    }
    let session = sessions.first().ok_or("usage: metrics_listing URL URL URL")?;
    hold_each_primitive(session, &sessions).await?;
    throttle(session).await?;
    run_a_job(session).await?;

    let options = LockOptions::default().lease(3000 * MS);
    let _renewed = Mutex::with_options(session, "renewed", options)?.acquire().await?;
    fail_in_each_way(session, &urls[0]).await?;
    // If the metric has another name now, the listing lacks it.
    let renewal = async {
        while !recorder.render().contains("leasehold_renewal_lag_seconds") {
            sleep(10 * MS).await;
        }
    };
    timeout(30_000 * MS, renewal).await.ok();
    session.shutdown(Duration::ZERO).await.ok(); // It only has to close the session.
    Mutex::new(session, "closed")?.acquire().await.ok();

    lines(&recorder.render()).iter().for_each(|line| println!("{line}"));
    Ok(())
}

fn builder(url: &str) -> Result<SessionBuilder> {
    Ok(Session::builder(url)?.connect_timeout(30_000 * MS).response_timeout(30_000 * MS))
}

async fn hold_each_primitive(session: &Session, quorum: &[Session]) -> Result<()> {
    Mutex::new(session, "a")?.acquire().await?.release().await?;
    FairLock::new(session, "a")?.acquire().await?.release().await?;
    RwLock::new(session, "a")?.read().acquire().await?.release().await?;
    RwLock::new(session, "a")?.write().acquire().await?.release().await?;
    Semaphore::new(session, "a", 1)?.acquire().await?.release().await?;
    // This is how a tower layer with `fail_open` acquires.
    acquire_or_bypass_after(&Semaphore::new(session, "bypassed", 1)?.many(1)?, Duration::ZERO)
        .await?;
    let options = leasehold::QuorumOptions::default().node_timeout(2000 * MS);
    QuorumLock::with_options(quorum, "a", options)?.acquire().await?.release().await?;
    Ok(())
}

async fn run_a_job(session: &Session) -> Result<()> {
    let queue = leasehold::JobQueue::new(session, "a")?;
    for _ in 0..2 {
        queue.push_once("a", "1", "").await?;
    }
    let emptied = async {
        while queue.status().await?.jobs > 0 {}
        Ok(())
    };
    tokio::select! {
        ended = queue.work(1, async |_| Ok(())) => Ok(ended?),
        emptied = emptied => emptied,
    }
}

/// Starts more acquires of one lock than a session sends to Redis at a time.
async fn throttle(session: &Session) -> Result<()> {
    let mutex = Mutex::with_options(session, "throttled", LockOptions::default().wait_forever())?;
    let guard = mutex.acquire().await?;
    let mut waiters: JoinSet<_> = (0..200).map(|_| mutex.acquire()).collect();
    tokio::spawn(async {}).await?; // The only thread starts its tasks in order.
    guard.release().await?;
    while let Some(acquired) = waiters.join_next().await {
        acquired??.release().await?;
    }
    Ok(())
}

/// The results are of no interest here, because the metrics show them.
async fn fail_in_each_way(session: &Session, url: &str) -> Result<()> {
    let with = |options| FairLock::with_options(session, "b", options);
    let lock = with(LockOptions::default().wait_forever())?;
    let guard = lock.acquire().await?;
    lock.try_acquire().await.ok();
    lock.acquire_within(2000 * MS).await.ok();
    with(LockOptions::default().max_waiters(0))?.acquire().await.ok();
    let waiting = tokio::spawn(lock.acquire());
    while !waiting.is_finished() {
        lock.cancel(|_| true).await?;
    }
    timeout(MS, lock.acquire()).await.ok();
    guard.release().await?;

    Mutex::with_options(session, "c", LockOptions::default().lease(MS))?.acquire().await.ok();
    Semaphore::new(session, "c", 1)?.many(2)?.acquire().await.ok();
    let young = builder(url)?.quarantine(1, 3_600_000 * MS).connect().await?;
    Mutex::new(&young, "quarantined")?.try_acquire().await.ok();
    let mut connection = redis::Client::open(url)?.get_connection()?;
    redis::cmd("SET").arg(&["lh1:mutex:{foreign}", "data"]).exec(&mut connection)?;
    Mutex::new(session, "foreign")?.acquire().await.ok();
    Ok(())
}

/// Turns the text format of Prometheus into one line for each type, each set of labels and each value of a label.
fn lines(rendered: &str) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for line in rendered.lines() {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            lines.insert(kind.replace(' ', " is a "));
        } else if let Some((name, labels)) =
            line.split('}').next().and_then(|it| it.split_once('{'))
        {
            let labels: BTreeSet<_> =
                labels.split(',').filter_map(|it| it.split_once('=')).collect();
            let keys: Vec<_> = labels.iter().map(|(key, _)| *key).collect();
            lines.insert(format!("{name} has the labels {}", keys.join(", ")));
            let ours = labels.iter().filter(|(key, _)| !["le", "queue"].contains(key));
            lines.extend(ours.map(|(key, value)| format!("the label {key} can be {value}")));
        }
    }
    lines
}
