//! Lost replies and messages: no call counts twice, no result is guessed, and nothing outlasts its lease (I6, I7, I9).

use std::time::Duration;

use leasehold_runtime::{AcquireError, Event, ExtendError, LockOptions, ReleaseError, Waiter};
use leasehold_simulation::Loss;
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use crate::client::silence_inbox;

const LOSSES: [Loss; 2] = [Loss::Break, Loss::Silence];

/// Faults for the next call of a client: its reply is lost, or the call arrives late, together with its copies.
const FAULTS: [fn(&Rig, &Client); 3] = [
    |rig, client| rig.lose_reply(client, Loss::Break),
    |rig, client| rig.lose_reply(client, Loss::Silence),
    |rig, client| rig.silence(client, 5 * SECOND),
];

/// One release frees the lock.
#[test]
fn acquire_without_a_reply_counts_once() {
    simulated(Kind::ALL, async |rig| {
        let lock = rig.lock().await;
        let is_reentrant = Kind::REENTRANT.contains(&rig.kind());
        for fault in FAULTS {
            fault(rig, lock.client());
            let outer = lock.acquire().await;
            assert_eq!(lock.holders().await.len(), 1);
            if is_reentrant {
                fault(rig, lock.client());
                let inner = lock.by(outer.owner()).acquire().await;
                assert_eq!((lock.holders().await.len(), inner.token), (2, outer.token));
                inner.release().await;
            }
            outer.release().await;
            sleep(5 * SECOND).await;
            assert!(!lock.is_locked().await, "a late copy acquired it");
        }
    });
}

#[test]
fn try_without_a_reply_finds_its_hold() {
    simulated(Kind::ALL, async |rig| {
        let lock = rig.lock().await;
        for loss in LOSSES {
            rig.lose_reply(lock.client(), loss);
            let hold = lock.try_acquire().await.unwrap().expect("it is free");
            assert_eq!(lock.holders().await.len(), 1);
            hold.release().await;
            rig.lose_reply(lock.client(), loss);
            lock.acquire_within(Duration::ZERO).await.unwrap().release().await;
        }
    });
}

#[test]
fn waiter_queues_once() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, lock) = (rig.lock().await, rig.lock().await);
        for fault in FAULTS {
            let hold = holder.acquire().await;
            fault(rig, lock.client());
            let waiting = waiter(&lock);
            sleep(8 * SECOND).await;
            queue_has(&holder, 1).await;
            hold.release().await;
            waiting.await.unwrap().0.release().await;
            assert!(!holder.is_locked().await && holder.waiters().await.is_empty());
        }
    });
}

/// An adoption replaces all entries of the owner with a single one.
#[test]
fn adoption_counts_once() {
    simulated(Kind::ALL, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let token = hold.token;
        rig.lose_reply(other.client(), Loss::Break);
        let adopted = other.adopt(&hold.detach()).await.unwrap();
        assert_eq!((lock.holders().await.len(), adopted.token), (1, token));
        adopted.release().await;
        assert!(!lock.is_locked().await);
    });
}

/// If an earlier copy of the release may have run, the answer "not held" does not show whether the lock was
/// lost before.
#[test]
fn release_without_a_reply_is_unknown() {
    let is_unknown = |event: &Event| matches!(event, Event::ReleaseUnknown { .. });
    simulated(Kind::ALL, async move |rig| {
        let lock = rig.lock().await;
        lock.acquire().await.release().await;
        let mut unknown = 0;
        for loss in LOSSES {
            for is_lost in [false, true] {
                let hold = lock.acquire().await;
                if is_lost {
                    rig.lose_data().await;
                }
                rig.lose_reply(lock.client(), loss);
                let released = hold.try_release().await;
                assert!(matches!(released, Err(ReleaseError::Unknown { .. })), "{released:?}");
                assert!(!lock.is_locked().await);
            }
            let dropped = lock.acquire().await;
            rig.lose_reply(lock.client(), loss);
            drop(dropped);
            lock.client().is_idle().await;
            unknown += 3;
            assert_eq!(lock.client().reported(is_unknown), unknown);
        }
        assert_eq!(lock.client().reported(|event| !is_unknown(event)), 0, "no other events");
    });
}

/// The connection was idle and then closed. The release is the first call after that.
#[test]
fn release_over_a_broken_connection_is_sent_again() {
    simulated(Kind::ALL, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        sleep(5 * SECOND).await;
        rig.cut(lock.client());
        hold.release().await;
        assert!(!lock.is_locked().await);
    });
}

/// A release or an acquire without a reply can leave a hold on the server. It is never renewed, and it
/// excludes others until its lease ends.
#[test]
fn unconfirmed_hold_ends_with_its_lease() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for is_held in [true, false] {
            let start = Instant::now();
            if is_held {
                let hold = lock.acquire().await;
                rig.silence(lock.client(), 40 * SECOND);
                let released = hold.try_release().await;
                assert!(matches!(released, Err(ReleaseError::Unknown { .. })), "{released:?}");
            } else {
                rig.lose_reply(lock.client(), Loss::Silence);
                let acquiring = lock.acquire_within(SECOND);
                let silence = async {
                    sleep(100 * MS).await;
                    rig.silence(lock.client(), 40 * SECOND);
                };
                let (acquired, ()) = tokio::join!(acquiring, silence);
                assert!(matches!(acquired, Err(AcquireError::Backend { .. })), "{acquired:?}");
            }
            let again = waiter(&lock);
            let next = other.acquire().await;
            let took = start.elapsed();
            assert!(took >= 30 * SECOND && took < 30 * SECOND + 100 * MS, "{took:?}");
            sleep(20 * SECOND).await;
            next.release().await;
            again.await.unwrap().0.release().await;
        }
    });
}

/// An extended hold lasts longer than its lease, so the client also tries longer to release it. That includes holds that
/// continue an extended one, and extensions and adoptions without a reply.
#[test]
fn extended_hold_is_released_after_a_long_outage() {
    simulated(Kind::ALL, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let (_, server) = rig.simulation();
        for is_adopted in [false, true] {
            for is_answered in [true, false] {
                other.acquire().await.release().await; // The reply that gets lost must not be a greeting's.
                let hold = lock.acquire().await;
                let outage = async {
                    sleep(SECOND).await;
                    server.refuse_connections(MINUTE);
                    rig.cut(lock.client());
                    rig.cut(other.client());
                };
                if is_adopted {
                    hold.extend(10 * MINUTE).await.unwrap();
                }
                if !is_answered {
                    rig.lose_reply(if is_adopted { &other } else { &lock }.client(), Loss::Silence);
                }
                if is_adopted {
                    let owner = hold.detach();
                    let (adopted, ()) = tokio::join!(other.adopt(&owner), outage);
                    assert_eq!(adopted.is_ok(), is_answered);
                } else {
                    let (extended, ()) = tokio::join!(hold.extend(10 * MINUTE), outage);
                    assert_eq!(extended.is_ok(), is_answered);
                    drop(hold);
                }
                sleep(MINUTE + 2 * SECOND).await;
                assert!(!lock.is_locked().await, "{is_adopted} {is_answered}");
            }
        }
    });
}

/// It does not take until the end of the lease.
#[test]
fn acquire_without_a_reply_is_undone() {
    simulated(Kind::ALL, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for fault in &FAULTS[1..] {
            fault(rig, lock.client());
            let acquired = lock.acquire_within(SECOND).await;
            assert!(matches!(acquired, Err(AcquireError::Backend { .. })), "{acquired:?}");
            sleep(5 * SECOND).await;
            assert!(!other.is_locked().await);
            lock.client().is_idle().await;
        }
        assert_eq!(lock.client().session().statistics().renewals, 0);
    });
}

/// If there is no reply, the guard keeps its old deadline.
#[test]
fn extension_without_a_reply_is_repeated_or_unknown() {
    simulated(Kind::ALL, async |rig| {
        let lock = rig.lock_with(LockOptions::default().fixed(20 * SECOND)).await;
        for loss in LOSSES {
            let hold = lock.acquire().await;
            rig.lose_reply(lock.client(), loss);
            let extended = hold.extend(60 * SECOND).await;
            if loss == Loss::Break {
                assert!(extended.is_ok() && hold.remaining() > 50 * SECOND, "{extended:?}");
            } else {
                assert!(matches!(extended, Err(ExtendError::Unknown { .. })), "{extended:?}");
                assert!(hold.is_held() && hold.remaining() < 20 * SECOND);
            }
            assert!(lock.holders().await[0].remaining > 50 * SECOND, "it ran");
            hold.release().await;
        }
    });
}

/// The call that leaves the queue is repeated until it is answered.
#[test]
fn leaving_waiter_does_not_affect_others() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, leaving) = (rig.lock().await, rig.lock().await);
        for loss in LOSSES {
            let hold = lock.acquire().await;
            let first = waiter(&lock);
            queue_has(&lock, 1).await;
            let leaves = async {
                queue_has(&lock, 2).await;
                rig.lose_reply(leaving.client(), loss);
                let last = waiter(&lock);
                queue_has(&lock, 3).await;
                (lock.queue().await.waiters, last)
            };
            let (left, (before, last)) = tokio::join!(leaving.acquire_within(SECOND / 2), leaves);
            assert!(matches!(left, Err(AcquireError::TimedOut { .. })), "{left:?}");
            queue_has(&lock, 2).await;
            let now = lock.queue().await.waiters;
            assert_eq!([now[0].trace, now[1].trace], [before[0].trace, before[2].trace]);
            let apart = |one: &Waiter, other: &Waiter| one.waiting_for - other.waiting_for;
            assert_eq!(apart(&now[0], &now[1]), apart(&before[0], &before[2]));
            hold.release().await;
            for waiting in [first, last] {
                waiting.await.unwrap().0.release().await;
            }
        }
    });
}

/// I11: the client's next check finds the grant. A lease without renewals then begins again with its full
/// length.
#[test]
fn lost_message_delays_a_waiter_by_one_second() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock_with(LockOptions::default().fixed(20 * SECOND)).await;
        let holder = rig.lock().await;
        for _ in 0..10 {
            let hold = holder.acquire().await;
            let waiting = waiter(&lock);
            queue_has(&holder, 1).await;
            rig.lose_message(lock.client());
            let start = Instant::now();
            hold.release().await;
            let (hold, granted) = waiting.await.unwrap();
            assert!(granted - start < SECOND + 10 * MS, "{:?}", granted - start);
            assert!(hold.remaining() > 19 * SECOND, "{:?}", hold.remaining());
            hold.release().await;
        }
        assert_eq!(lock.client().session().statistics().pushed_grants, 0);
    });
}

/// An operator ends a grant before its waiter hears of it. The waiter's check gets the lock again, and only then does
/// the message about the first grant's end arrive.
#[test]
fn hold_is_released_after_a_stale_loss() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (operator, lock) = (rig.lock().await, rig.lock().await);
        let hold = operator.acquire().await;
        let waiting = waiter(&lock);
        queue_has(&operator, 1).await;
        silence_inbox(rig, lock.client(), 1_500 * MS);
        hold.release().await;
        operator.force_release().await;
        let (hold, _) = waiting.await.unwrap();
        sleep(2 * SECOND).await;
        drop(hold);
        lock.client().is_idle().await;
        assert!(!operator.is_locked().await);
    });
}

/// The waiter's calls get no replies, but it continues to wait.
#[test]
fn waiter_outlasts_a_silent_network() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, lock) = (rig.lock().await, rig.lock().await);
        let hold = holder.acquire().await;
        let waiting = waiter(&lock);
        queue_has(&holder, 1).await;
        rig.silence(lock.client(), 8 * SECOND);
        let start = Instant::now();
        assert!(lock.acquire_within(5 * SECOND).await.is_err());
        assert!(start.elapsed() < 6 * SECOND, "{:?}", start.elapsed());
        sleep(4 * SECOND).await;
        assert!(!waiting.is_finished());
        hold.release().await;
        waiting.await.unwrap().0.release().await;
    });
}

/// Each new subscription is closed before the session's test of it reaches the server.
#[test]
fn closed_subscriptions_do_not_make_a_server_mute() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, (network, server)) = (rig.client().await, rig.simulation());
        network.set_round_trip(100 * MS);
        for _ in 0..300 {
            for id in server.connections().into_iter().filter(|id| server.is_subscribed(*id)) {
                server.cut(id);
            }
            sleep(20 * MS).await;
        }
        network.set_round_trip(MS);
        sleep(2 * SECOND).await;
        assert_eq!(client.reported(|it| matches!(it, Event::Polling { .. })), 0);
        assert_eq!(client.reported(|it| matches!(it, Event::InboxUp)), 1);
    });
}
