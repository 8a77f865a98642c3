//! `queue_worker LOG REPLICAS TOPOLOGY URL…` runs the jobs of the queue `jobs` until SIGTERM. It waits for `REPLICAS`
//! replicas. `TOPOLOGY` is `single`, `cluster`, or the name of the master that the sentinels watch.
//! Each run appends `PID TOKEN KEY PAYLOAD` to the file `LOG`.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use leasehold_queue::{Delivery, JobQueue, QueueOptions, Session};
use leasehold_tests::units::MS;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminated = signal(SignalKind::terminate())?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [log, replicas, topology, urls @ ..] = &arguments[..] else {
        return Err("too few arguments".into());
    };
    let builder = match topology.as_str() {
        "single" => Session::builder(urls.concat()),
        "cluster" => Session::cluster_builder(urls.to_vec()),
        master => Session::sentinel_builder(urls.to_vec(), master),
    };
    let session = builder?.connect_lazy()?;
    let options =
        QueueOptions::default().lease(3000 * MS).wait_replicas(replicas.parse()?, 100 * MS);
    let queue = JobQueue::with_options(&session, "jobs", options)?.on_error(|_| {});
    let log = Arc::new(File::options().append(true).open(log)?);
    let handler = async move |job: Delivery| {
        sleep(5 * MS).await;
        let payload = str::from_utf8(job.payload())?;
        let line =
            format!("{} {} {} {payload}\n", std::process::id(), job.fencing_token(), job.key());
        (&*log).write_all(line.as_bytes())?;
        sleep(5 * MS).await;
        Ok(())
    };
    tokio::select! {
        ended = queue.work(4, handler) => ended?,
        _ = terminated.recv() => {}
    }
    Ok(session.drain(20_000 * MS).await?)
}
