use std::time::Duration;

use leasehold::JobQueue;

/// Returns how many keys are left, because they are blocked.
async fn until_empty(queue: &JobQueue) -> u64 {
    loop {
        match queue.status().await {
            Ok(status) if status.is_damaged => eprintln!("the queue needs a repair"),
            Ok(status) if status.keys == status.blocked_keys => return status.blocked_keys,
            Ok(_) => {}
            Err(error) => eprintln!("still waiting: {error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
