use std::time::Duration;

use leasehold::{BackendError, JobQueue};

/// Returns how many keys are left, because they are blocked.
async fn until_empty(queue: &JobQueue) -> Result<u64, BackendError> {
    loop {
        match queue.status().await {
            Ok(status) if status.is_damaged => eprintln!("the queue needs a repair"),
            Ok(status) if status.keys == status.blocked_keys => return Ok(status.blocked_keys),
            Ok(_) => {}
            Err(error) if error.is_retryable() => eprintln!("still waiting: {error}"),
            Err(error) => return Err(error),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
