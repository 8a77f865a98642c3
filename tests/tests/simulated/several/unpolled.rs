//! Acquires that have some of their locks already, and are no longer polled.

use std::pin::pin;

use futures_util::FutureExt;
use leasehold_multi_lock::{AcquireError, MultiLock};
use leasehold_mutex::Mutex;
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

use super::with_servers;

/// The default lease is 30 s, and `hold_at_most` is ten minutes.
#[test]
fn first_member_is_kept_only_while_polled() {
    with_servers(1, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        let second = two.mutex("b").acquire().await.unwrap();
        let both = MultiLock::all(one.mutexes(["a", "b"]));
        let mut acquiring = pin!(both.acquire_within(HOUR));
        assert!(timeout(200 * SECOND, &mut acquiring).await.is_err());
        assert!(two.mutex("a").try_acquire().await.unwrap().is_none(), "it was renewed");

        let stopped = Instant::now();
        let first = two.mutex("a").acquire_within(HOUR).await.unwrap();
        assert!(stopped.elapsed() <= 60 * SECOND, "{:?}", stopped.elapsed());
        second.release().await.unwrap();
        sleep(SECOND).await;
        let resumed = acquiring.await;
        assert!(matches!(resumed, Err(AcquireError::ValidityTooShort { .. })), "{resumed:?}");
        first.release().await.unwrap();
    });
}

/// The future is polled long after its wait has ended. Its second member still gets an attempt.
#[test]
fn late_poll_blames_no_healthy_server() {
    with_servers(2, async |servers| {
        let client = servers.client("one").await;
        let [a, b] = [0, 1].map(|at| Mutex::new(&client.sessions[at], "a").unwrap());
        let both = MultiLock::of(&a).and(&b);
        both.acquire().await.unwrap().release().await.unwrap(); // this sends the scripts
        let mut acquiring = pin!(both.acquire_within(100 * MS));
        assert!(acquiring.as_mut().now_or_never().is_none());
        sleep(SECOND).await;
        acquiring.await.unwrap().release().await.unwrap();
    });
}
