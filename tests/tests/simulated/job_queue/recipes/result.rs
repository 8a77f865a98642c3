use std::time::Duration;

use leasehold::queue::Delivery;
use leasehold::{JobQueue, Latch, Session};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Each job needs a new `id`, such as a UUID. Repeating it waits for the same job.
async fn run_job(session: &Session, queue: &JobQueue, key: &str, id: &str) -> Result<(), Error> {
    let done = Latch::new(session, format!("done:{id}"))?;
    done.arm(1).await?;
    queue.push_once(key, id, "").await?;
    Ok(done.wait_within(Duration::from_secs(30)).await?)
}

/// The handler's last step. It must not fail the job, because a late job's latch has expired.
async fn announce(session: &Session, job: &Delivery) {
    let count_down =
        async { Latch::new(session, format!("done:{}", job.id()))?.count_down().await };
    if let Err(error) = count_down.await {
        eprintln!("{error}");
    }
}
