use std::time::Duration;

use leasehold::QueueOptions;
use leasehold::queue::{Delivery, Failure};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// These attempts last a little more than a day. They end a job that always panics.
fn options() -> QueueOptions {
    QueueOptions::default().attempts(2000).dead_letters()
}

enum SendError {
    /// The receiver has answered 429, and wants this delay.
    Throttled(Duration),
    Failed(String),
}

async fn for_a_day(
    job: &Delivery,
    send: impl Future<Output = Result<(), SendError>>,
) -> Result<(), Failure> {
    send.await.map_err(|error| match error {
        SendError::Throttled(delay) => Failure::retry_after(delay, "throttled"),
        SendError::Failed(why) if job.age() > DAY && job.attempt() >= 5 => {
            Failure::permanent(format!("gave up: {why}"))
        }
        SendError::Failed(why) => why.into(),
    })
}
