//! A producer or a worker with metrics, for the tests of the alerts. It is also built against the last release.
//!
//! Its arguments are the URL (after `cluster+` for a cluster), the name of the queue, and the lease in milliseconds. It prints
//! `ready`, and then one line for each command.
//!
//! | Command | Answer |
//! |---|---|
//! | `replicas` | `ok`; from now on, it waits for a replica |
//! | `produce KEYS` | `ok`; from now on, it pushes five jobs a second, without waiting for their answers |
//! | `work MILLISECONDS` | `ok`; from now on, it runs jobs, which take that long |
//! | `stop`, `drain` | `ok`, once it has dropped that work, or drained the session |
//! | `metrics`, `errors` | their lines, separated by tabs |

use std::sync::mpsc::channel;
use std::time::Duration;

use leasehold::{JobQueue, QueueOptions, Session};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::JoinSet;
use tokio::time::sleep;

const MS: Duration = Duration::from_millis(1);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let metrics = PrometheusBuilder::new().set_buckets(&[1.0])?.install_recorder()?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, name, lease] = &arguments[..] else {
        return Err("usage: service URL QUEUE LEASE_MS".into());
    };
    let builder = match url.strip_prefix("cluster+") {
        Some(url) => Session::cluster_builder(vec![url])?,
        None => Session::builder(url.as_str())?,
    };
    let session = builder.connect().await?;
    let mut options = QueueOptions::default().lease(Duration::from_millis(lease.parse()?));
    let (reporter, errors) = channel();
    let mut tasks = JoinSet::new();
    println!("ready");
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let reporter = reporter.clone();
        let queue = JobQueue::with_options(&session, name, options.clone())?
            .on_error(move |error| drop(reporter.send(error.to_string())));
        let mut answer = "ok".to_owned();
        match Vec::from_iter(line.split(' '))[..] {
            ["replicas"] => options = options.wait_replicas(1, 500 * MS),
            ["produce", keys] => drop(tasks.spawn(produce(queue, keys.parse()?))),
            ["work", ms] => drop(tasks.spawn(work(queue, Duration::from_millis(ms.parse()?)))),
            ["stop"] => tasks.shutdown().await,
            ["drain"] => session.drain(20_000 * MS).await?,
            ["metrics"] => answer = metrics.render(),
            ["errors"] => answer = Vec::from_iter(errors.try_iter()).join("\n"),
            _ => return Err("an unknown command".into()),
        }
        println!("{}", answer.replace('\n', "\t"));
    }
    Ok(())
}

async fn produce(queue: JobQueue, keys: u32) {
    for key in (0..keys).cycle() {
        let queue = queue.clone();
        tokio::spawn(async move { queue.push(&key.to_string(), "").await });
        sleep(200 * MS).await;
    }
}

async fn work(queue: JobQueue, time: Duration) {
    let handler = async move |_| {
        sleep(time).await;
        Ok(())
    };
    queue.work(4, handler).await.expect("a valid number of slots");
}
