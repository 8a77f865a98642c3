//! A waiter whose time is up keeps a grant that has met it, and leaves nothing behind if it can't (I9).

mod causes;

use std::pin::pin;
use std::time::Duration;

use leasehold_runtime::{AcquireError, LockOptions};
use leasehold_simulation::Loss;
use leasehold_tests::scenarios::{Hold, Kind, Lock, Rig, simulated};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{HAND_OVER, assert_after, silence_inbox, stop_listening};

const WAIT: Duration = Duration::from_millis(500);

/// Two clients whose scripts the server knows.
async fn two_locks(rig: &Rig, options: LockOptions) -> (Lock, Lock) {
    let locks = (rig.lock().await, rig.lock_with(options).await);
    locks.1.acquire().await.release().await;
    locks
}

/// Ends the hold just after the wait. The waiter is cut off for `silence`, from shortly before that.
async fn release_at_the_end(rig: &Rig, hold: Hold, waiter: &Lock, silence: Duration) {
    sleep(WAIT - 60 * MS).await;
    rig.silence(waiter.client(), silence);
    sleep(70 * MS).await;
    hold.release().await;
}

/// Waits for a lock that is granted while the waiter's last call is on its way.
async fn meet(
    rig: &Rig,
    holder: &Lock,
    waiter: &Lock,
    silence: Duration,
) -> Result<Hold, AcquireError> {
    let releasing = release_at_the_end(rig, holder.acquire().await, waiter, silence);
    tokio::join!(waiter.acquire_within(WAIT), releasing).0
}

async fn kept_grant_is_a_whole_hold(rig: &Rig, polls: bool) {
    let (holder, waiter) = two_locks(rig, LockOptions::default()).await;
    if polls {
        stop_listening(rig, waiter.client()).await;
    }
    let kept = meet(rig, &holder, &waiter, 100 * MS).await.unwrap();
    sleep(MINUTE).await;
    assert!(kept.is_held() && holder.try_acquire().await.unwrap().is_none());
    let again = waiter.adopt(&kept.detach()).await.unwrap();
    again.release().await;
    assert!(!holder.is_locked().await && holder.waiters().await.is_empty());
}

#[test]
fn grant_that_meets_a_leaving_waiter_is_kept() {
    simulated(Kind::EXCLUSIVE, async |rig| kept_grant_is_a_whole_hold(rig, false).await);
}

/// A poll is under way too.
#[test]
fn polling_waiter_keeps_such_a_grant() {
    simulated(Kind::EXCLUSIVE, async |rig| kept_grant_is_a_whole_hold(rig, true).await);
}

#[test]
fn kept_grant_has_the_token_of_its_hold() {
    simulated(&[Kind::Mutex, Kind::FairLock, Kind::Write], async |rig| {
        let (holder, waiter) = two_locks(rig, LockOptions::default()).await;
        let kept = meet(rig, &holder, &waiter, 100 * MS).await.unwrap();
        let inner = waiter.by(kept.owner()).acquire().await;
        assert_eq!(inner.token, kept.token);
        inner.release().await;
        kept.release().await;
    });
}

#[test]
fn kept_grant_gets_its_whole_fixed_lease() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, waiter) = two_locks(rig, LockOptions::default().fixed(MINUTE)).await;
        let kept = meet(rig, &holder, &waiter, 100 * MS).await.unwrap();
        assert!(kept.remaining() > 59 * SECOND, "{:?}", kept.remaining());
        kept.release().await;
    });
}

/// At first, the server's history is too short.
#[test]
fn kept_grant_has_to_pass_the_gate() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let holder = rig.lock().await;
        let waiter = rig.client_with(|it| it.quarantine(1, MINUTE)).await.lock();
        let refused = meet(rig, &holder, &waiter, 100 * MS).await;
        assert!(matches!(refused, Err(AcquireError::Quarantined { .. })), "{refused:?}");
        sleep(MINUTE).await;
        let kept = meet(rig, &holder, &waiter, 100 * MS).await.unwrap();
        assert!(kept.is_held());
        kept.release().await;
        rig.lose_data().await; // the marker would stay
    });
}

/// The grant is found 170 ms after the wait, and then neither the gate nor the renewal of a fixed lease gets a reply.
#[test]
fn kept_grant_adds_no_time_to_an_acquire() {
    simulated(&[Kind::Mutex], async |rig| {
        let holder = rig.lock().await;
        let gated = rig.client_with(|it| it.quarantine(1, MINUTE)).await.lock();
        let fixed = rig.lock_with(LockOptions::default().fixed(MINUTE)).await;
        for waiter in [gated, fixed] {
            waiter.acquire_within(2 * MINUTE).await.unwrap().release().await;
            let releasing = release_at_the_end(rig, holder.acquire().await, &waiter, 210 * MS);
            let (start, mut waiting) = (Instant::now(), pin!(waiter.acquire_within(WAIT)));
            assert!(tokio::join!(timeout(WAIT + 20 * MS, &mut waiting), releasing).0.is_err());
            sleep(150 * MS).await;
            rig.silence(waiter.client(), SECOND);
            assert!(waiting.await.is_err());
            assert_after(start, Instant::now(), WAIT + 250 * MS);
            waiter.client().is_idle().await;
        }
        rig.lose_data().await; // the marker would stay
    });
}

/// The grant's message is late, and the reply to the first copy of the last call is lost.
#[test]
fn second_copy_finds_the_kept_grant() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, waiter) = two_locks(rig, LockOptions::default()).await;
        let hold = holder.acquire().await;
        let releasing = async {
            sleep(WAIT / 2).await;
            silence_inbox(rig, waiter.client(), SECOND);
            hold.release().await;
            rig.lose_reply(waiter.client(), Loss::Break);
        };
        let (kept, ()) = tokio::join!(waiter.acquire_within(WAIT), releasing);
        let kept = kept.unwrap();
        assert!(kept.remaining() < 10 * SECOND - WAIT / 2, "{:?}", kept.remaining());
        kept.release().await;
    });
}

#[test]
fn grant_is_released_if_the_reply_is_late() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, waiter) = two_locks(rig, LockOptions::default()).await;
        let late = meet(rig, &holder, &waiter, 500 * MS).await;
        assert!(matches!(late, Err(AcquireError::TimedOut { .. })), "{late:?}");
        assert!(holder.is_locked().await);
        sleep(250 * MS).await;
        assert!(!holder.is_locked().await);
    });
}

/// Three quarters of the grant have passed when the waiter learns of it.
#[test]
fn grant_that_is_nearly_over_is_released() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, waiter) = two_locks(rig, LockOptions::default().lease(600 * MS)).await;
        let hold = holder.acquire().await;
        let releasing = async {
            sleep(50 * MS).await;
            silence_inbox(rig, waiter.client(), SECOND);
            hold.release().await;
        };
        let (late, ()) = tokio::join!(waiter.acquire_within(WAIT), releasing);
        assert!(matches!(late, Err(AcquireError::TimedOut { .. })), "{late:?}");
        sleep(2 * HAND_OVER).await;
        assert!(!holder.is_locked().await);
    });
}

#[test]
fn future_that_is_dropped_while_leaving_keeps_nothing() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, waiter) = two_locks(rig, LockOptions::default()).await;
        let releasing = release_at_the_end(rig, holder.acquire().await, &waiter, 100 * MS);
        let waiting = timeout(WAIT + 20 * MS, waiter.acquire_within(WAIT));
        assert!(tokio::join!(waiting, releasing).0.is_err());
        sleep(50 * MS).await;
        assert!(!holder.is_locked().await);
    });
}

#[test]
fn waiter_keeps_nothing_after_a_shutdown() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, waiter) = two_locks(rig, LockOptions::default()).await;
        let shutdown = async {
            sleep(WAIT + 20 * MS).await;
            waiter.client().run(waiter.client().session().shutdown(SECOND)).await
        };
        let (late, ended) = tokio::join!(meet(rig, &holder, &waiter, 100 * MS), shutdown);
        ended.unwrap();
        assert!(late.is_err() && !holder.is_locked().await);
    });
}

/// Ten times as many come as the lock can serve, so the first waiter's time is always nearly up.
#[test]
fn queue_that_outlasts_a_wait_wastes_no_grant() {
    simulated(&[Kind::FairLock], async |rig| {
        let (lock, _) = two_locks(rig, LockOptions::default()).await;
        lock.acquire().await.release().await;
        for connection in rig.connections(lock.client()) {
            rig.simulation().1.delay(connection, 5 * MS);
        }
        let (mut tasks, start) = (JoinSet::new(), Instant::now());
        while start.elapsed() < 2 * SECOND {
            let lock = lock.clone();
            tasks.spawn(async move {
                let Ok(hold) = lock.acquire_within(100 * MS).await else { return 0 };
                sleep(20 * MS).await;
                hold.release().await;
                1
            });
            sleep(2 * MS).await;
        }
        let served: u32 = tasks.join_all().await.into_iter().sum();
        assert!(served >= 50, "{served} served, at 20 ms and up to two round trips for each");
    });
}
