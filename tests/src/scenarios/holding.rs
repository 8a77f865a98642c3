//! Holding a lock: nobody else can acquire it, and the holder learns when it is lost.

use leasehold_runtime::{AcquireError, BackendErrorKind, LockOptions, LostReason, ReleaseError};
use leasehold_simulation::drop_after;
use tokio::time::{Instant, sleep, timeout};

use super::{LEASE, Rig};
use crate::units::{MS, SECOND};

/// Every client sees the lock as locked only while it is held.
pub async fn lock_is_held_until_its_release(rig: &Rig) {
    let (lock, other) = (rig.lock().await, rig.lock().await);
    for _ in 0..3 {
        assert!(!other.is_locked().await, "nobody holds it before");
        let hold = lock.acquire().await;
        assert!(hold.is_held());
        let holders = other.holders().await;
        let traces: Vec<_> = holders.iter().map(|holder| holder.trace.to_string()).collect();
        assert_eq!(traces, [hold.trace()], "everybody sees who holds it");
        hold.release().await;
    }
    assert!(!lock.is_locked().await, "nobody holds it after");
}

/// The server reports how long a hold lasts.
pub async fn remaining_time_is_the_lease(rig: &Rig) {
    let client = rig.client().await;
    for options in [LockOptions::default(), LockOptions::default().fixed(3600 * SECOND)] {
        let lease = if options == LockOptions::default() { 30 * SECOND } else { 3600 * SECOND };
        let lock = client.lock_with("lock", options);
        let start = Instant::now();
        let hold = lock.acquire().await;
        let remaining = lock.remaining().await.expect("it is held");
        assert!(remaining <= lease && remaining + start.elapsed() + 20 * MS >= lease);
        hold.release().await;
    }
}

/// The late release does not affect the next holder (I8).
pub async fn release_of_a_lost_lock_fails(rig: &Rig) {
    let (lock, other) = (rig.lock().await, rig.lock().await);
    let stale = lock.acquire().await;
    rig.lose_data().await;
    let next = other.acquire().await;
    let released = stale.try_release().await;
    assert!(matches!(released, Err(ReleaseError::Lost(_))), "{released:?}");
    assert_eq!(lock.holders().await[0].trace.to_string(), next.trace());
    next.release().await;
}

/// The lease has ended, but nobody else has acquired the lock yet.
pub async fn release_after_the_lease_fails(rig: &Rig) {
    let lock = rig.lock_with(LockOptions::default().fixed(LEASE)).await;
    let hold = lock.acquire().await;
    assert_eq!(hold.lost().await, LostReason::Expired);
    assert!(!hold.is_held());
    let released = hold.try_release().await;
    assert!(matches!(released, Err(ReleaseError::Lost(_))), "{released:?}");
}

/// The lock is held for much longer than its lease, until its client shuts down.
pub async fn watchdog_renews_until_the_shutdown(rig: &Rig) {
    let (lock, other) =
        (rig.lock_with(LockOptions::default().lease(LEASE)).await, rig.lock().await);
    let hold = lock.acquire().await;
    let until = Instant::now() + 2 * LEASE;
    while Instant::now() < until {
        assert!(hold.is_held() && other.is_locked().await);
        sleep(LEASE / 10).await;
    }
    let client = lock.client();
    client.run(client.session().shutdown(LEASE)).await.expect("it is confirmed");
    assert!(!hold.is_held() && !other.is_locked().await);
}

/// An operator ends a hold, and its holder is notified.
pub async fn force_release_frees_the_lock(rig: &Rig) {
    let (lock, operator) = (rig.lock().await, rig.lock().await);
    let hold = lock.acquire().await;
    let (ours, theirs) = tokio::join!(operator.force_release(), lock.force_release());
    let ended = [ours, theirs].concat();
    assert_eq!(ended.len(), 1, "only one of them has ended it");
    assert_eq!(ended[0].trace.to_string(), hold.trace());
    assert_eq!(hold.lost().await, LostReason::ForceReleased);
    assert!(!hold.is_held() && !lock.is_locked().await);
    assert!(matches!(hold.try_release().await, Err(ReleaseError::Lost(_))));
    assert!(operator.force_release().await.is_empty(), "no hold is left");
    operator.acquire().await.release().await;
}

/// The next hold is renewed as usual.
pub async fn lost_data_ends_only_the_present_hold(rig: &Rig) {
    let lock = rig.lock_with(LockOptions::default().lease(LEASE)).await;
    let hold = lock.acquire().await;
    rig.lose_data().await;
    let lost = timeout(LEASE + rig.slack(), hold.lost()).await;
    assert!(lost.is_ok(), "the next renewal reports the loss");
    assert!(matches!(hold.try_release().await, Err(ReleaseError::Lost(_))));
    let next = lock.acquire().await;
    sleep(LEASE * 3 / 2).await;
    assert!(next.is_held() && lock.is_locked().await);
    next.release().await;
}

/// Calls to a server that is down end within their time limits.
pub async fn stopped_server_is_an_error_in_time(rig: &Rig) {
    let client = rig.client_with(|builder| builder.response_timeout(SECOND)).await;
    let lock = client.lock();
    lock.acquire().await.release().await;
    rig.stop();
    let start = Instant::now();
    for error in [lock.acquire_within(SECOND / 2).await.err(), lock.try_acquire().await.err()] {
        let Some(AcquireError::Backend { source: error, .. }) = error else { panic!("{error:?}") };
        assert_eq!(error.kind(), BackendErrorKind::Unreachable);
    }
    assert!(start.elapsed() < 3 * SECOND / 2 + 2 * rig.slack(), "{:?}", start.elapsed());
    rig.start_again();
    lock.acquire().await.release().await;
}

/// The call is dropped at each of its await points (I9).
pub async fn dropped_try_leaves_nothing_behind(rig: &Rig) {
    let lock = rig.lock().await;
    let mut polls = 1;
    while drop_after(polls, lock.try_acquire()).await.is_none() {
        lock.client().is_idle().await;
        assert!(!lock.is_locked().await);
        polls += 1;
    }
    assert!(polls > 1, "it was never dropped");
}
