//! The queue of a fair lock: waiters see their positions, and operators can cancel them.

use leasehold_fair_lock::{AcquireError, FairLockGuard, Position, Waiter};
use leasehold_simulation::Loss;
use leasehold_tests::scenarios::waiting::{line_up, queue_has, waiter};
use leasehold_tests::scenarios::{Kind, Lock, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const FAIR: &[Kind] = &[Kind::FairLock];

/// Spawns a task that acquires the lock, and returns it with its position.
fn positioned_waiter(lock: &Lock) -> (JoinHandle<FairLockGuard>, Position) {
    let (view, position) = lock.fair().with_position();
    let client = lock.client().clone();
    let acquiring = async move { client.run(view.acquire_within(60 * SECOND)).await.unwrap() };
    (tokio::spawn(acquiring), position)
}

async fn cancel(lock: &Lock, waiter: &Waiter) -> bool {
    let cancelling = lock.fair().cancel(|other| other.trace == waiter.trace);
    !lock.client().run(cancelling).await.unwrap().is_empty()
}

/// Each change is visible within a second.
#[test]
fn waiter_sees_its_position_until_it_holds() {
    simulated(FAIR, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let first = waiter(&lock);
        queue_has(&lock, 1).await;
        let leaving = waiter(&lock);
        queue_has(&lock, 2).await;
        let (waiting, mut position) = positioned_waiter(&other);
        assert_eq!(position.next().await, Some(2));
        leaving.abort();
        let start = Instant::now();
        assert_eq!((position.next().await, position.now()), (Some(1), Some(1)));
        assert!(start.elapsed() < SECOND + 10 * MS, "{:?}", start.elapsed());
        hold.release().await;
        let (hold, _) = first.await.unwrap();
        assert_eq!(position.next().await, Some(0));
        hold.release().await;
        let guard = waiting.await.unwrap();
        assert_eq!((position.next().await, position.now()), (None, None));
        other.client().run(guard.release()).await.unwrap();
    });
}

/// The wait is refused, times out, is dropped, or is not necessary.
#[test]
fn positions_end_with_the_wait() {
    simulated(FAIR, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let (view, mut position) = lock.fair().with_position();
        lock.client()
            .run(async {
                assert!(view.try_acquire().await.unwrap().is_none());
                assert_eq!(position.next().await, None);
                assert!(view.acquire_within(SECOND).await.is_err());
                assert_eq!((position.now(), position.next().await), (None, None));
                assert!(timeout(SECOND, view.acquire()).await.is_err());
                assert_eq!((position.now(), position.next().await), (None, None));
                let again = view.by(hold.owner()).acquire().await.unwrap();
                assert_eq!(position.next().await, None);
                again.release().await.unwrap();
            })
            .await;
        hold.release().await;
    });
}

/// A waiter was silent for too long, and returns to its place. The waiters behind it see their new positions.
#[test]
fn returning_waiter_gets_its_place_back() {
    simulated(FAIR, async |rig| {
        let (lock, sleeper) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let (first, mut its_position) = positioned_waiter(&sleeper);
        assert_eq!(its_position.next().await, Some(0));
        let (second, mut position) = positioned_waiter(&lock);
        assert_eq!(position.next().await, Some(1));
        sleeper.client().process().freeze();
        assert_eq!(position.next().await, Some(0));
        sleeper.client().process().thaw();
        assert_eq!((position.next().await, its_position.now()), (Some(1), Some(0)));
        hold.release().await;
        for (lock, waiting) in [(&sleeper, first), (&lock, second)] {
            lock.client().run(waiting.await.unwrap().release()).await.unwrap();
        }
    });
}

/// The cancelled waiter learns it from a message, or from its next call if the message is lost. It does not queue
/// again, and the order of the others stays the same.
#[test]
fn operator_cancels_one_waiter() {
    let faults: [fn(&Rig, &Lock); 3] = [
        |_, _| (),
        |rig, lock| rig.lose_message(lock.client()),
        |rig, lock| {
            rig.lose_message(lock.client());
            rig.lose_reply(lock.client(), Loss::Silence);
        },
    ];
    simulated(FAIR, async move |rig| {
        for (fault, within) in faults.into_iter().zip([10 * MS, SECOND + 50 * MS, 3 * SECOND]) {
            for freezes in [false, true] {
                let (lock, other) = (rig.lock().await, rig.lock().await);
                let hold = lock.acquire().await;
                let first = line_up(&[&lock], 1).await;
                fault(rig, &other);
                let waits = other.clone();
                let waits = tokio::spawn(async move { waits.acquire_within(60 * SECOND).await });
                queue_has(&lock, 2).await;
                let last = line_up(&[&lock], 1).await;
                let waiter = &lock.queue().await.waiters[1];
                if freezes {
                    other.client().process().freeze();
                }
                assert_ne!(
                    tokio::join!(cancel(&lock, waiter), cancel(&lock, waiter)),
                    (true, true),
                    "only one of them has cancelled it"
                );
                other.client().process().thaw();
                let start = Instant::now();
                assert!(matches!(waits.await.unwrap(), Err(AcquireError::Cancelled { .. })));
                assert!(start.elapsed() < within, "{:?}", start.elapsed());
                sleep(3 * SECOND).await;
                queue_has(&lock, 2).await;
                hold.release().await;
                first.served_in_order().await;
                last.served_in_order().await;
            }
        }
    });
}

/// The waiter has got the lock in the meantime. The late call does not end its hold, and does not cancel another
/// waiter.
#[test]
fn late_cancel_affects_nobody_else() {
    simulated(FAIR, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let next = waiter(&lock);
        queue_has(&lock, 1).await;
        let former = &lock.queue().await.waiters[0];
        hold.release().await;
        let (hold, _) = next.await.unwrap();
        assert!(!cancel(&lock, former).await && hold.is_held() && lock.is_locked().await);

        let line = line_up(&[&lock], 1).await;
        assert!(!cancel(&lock, former).await);
        hold.release().await;
        line.served_in_order().await;
    });
}
