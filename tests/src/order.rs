//! The order of many calls of one task, on real threads.

use std::time::Duration;

use futures_util::future::try_join_all;
use leasehold::{FairLock, Session};

/// Polls 500 acquires in one task, which tokio interrupts after 128 operations.
///
/// # Panics
/// If they do not get the lock in that order.
pub async fn burst_runs_in_order(session: &Session) {
    let lock = FairLock::new(session, "burst").expect("a valid name");
    let job = move |_| {
        let acquiring = lock.acquire_within(Duration::from_secs(60));
        async { acquiring.await.map(|guard| guard.fencing_token()) }
    };
    let tokens = tokio::spawn(try_join_all((0..500).map(job))).await.expect("no panic");
    let tokens = tokens.expect("all are granted");
    let overtaken = tokens.windows(2).filter(|pair| pair[0] > pair[1]).count();
    assert_eq!(overtaken, 0, "jobs that ran after the next one");
}
