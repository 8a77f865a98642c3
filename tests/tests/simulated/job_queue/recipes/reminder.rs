use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold::JobQueue;
use leasehold::queue::{Delivery, Failure};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// One reminder for each order. To change its date, `clear` it first.
async fn remind_at(reminders: &JobQueue, order: &str, date: SystemTime) -> Result<(), Error> {
    let ms = date.duration_since(UNIX_EPOCH)?.as_millis().to_string();
    reminders.push_once(order, &ms, &ms).await?;
    Ok(())
}

/// Begin the handler with `check_date(&job)?`.
fn check_date(job: &Delivery) -> Result<(), Failure> {
    let ms = String::from_utf8_lossy(job.payload()).parse().map_err(Failure::permanent)?;
    let left = (UNIX_EPOCH + Duration::from_millis(ms)).duration_since(SystemTime::now());
    left.map_or(Ok(()), |left| Err(Failure::not_yet(left)))
}
