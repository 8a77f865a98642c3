use std::time::Duration;

use leasehold::queue::Failure;
use leasehold::{ConfigError, LockOptions, Semaphore, Session};

const SECOND: Duration = Duration::from_secs(1);
const SLOTS: usize = 8; // for each worker

/// At most four calls at a time. With `hold_at_least`, also at most four a second.
fn api_limit(session: &Session) -> Result<Semaphore, ConfigError> {
    let options = LockOptions::default().hold_at_least(SECOND).max_wait(300 * SECOND);
    Semaphore::with_options(session, "api", 4, options)
}

async fn limited(
    limit: &Semaphore,
    call: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let permit = limit.acquire().await.map_err(|error| Failure::retry_after(SECOND, error))?;
    permit.while_held(call).await.map_err(|lost| Failure::retry_after(SECOND, lost))?
}
