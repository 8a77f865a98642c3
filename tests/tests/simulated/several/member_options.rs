//! The options of a lock count from when the caller gets the guard. And the order in which members are acquired.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_multi_lock::{Lockable, LostReason, MultiGuard, MultiLock};
use leasehold_mutex::{LockOptions, Mutex};
use leasehold_rwlock::RwLock;
use leasehold_semaphore::Semaphore;
use leasehold_tests::scenarios::{Kind, Rig, simulated};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::join;
use tokio::time::{Instant, sleep, timeout};

use super::{Client, with_servers};
use crate::client::silence_inbox;

/// Acquires the mutex `a` with these options together with `b`, which is busy for a while.
async fn acquire_after(busy: Duration, client: &Client, options: LockOptions) -> MultiGuard {
    let a = Mutex::with_options(&client.sessions[0], "a", options).unwrap();
    let held = client.mutex("b").acquire().await.unwrap();
    let both = MultiLock::of(&a).and(&client.mutex("b"));
    let releasing = async {
        sleep(busy).await;
        held.release().await.unwrap();
    };
    join!(both.acquire_within(HOUR), releasing).0.unwrap()
}

/// Checks that this much time has passed. A client allows for clocks that differ by one percent, and for round trips.
fn assert_took(start: Instant, expected: Duration) {
    let took = start.elapsed();
    assert!((expected..expected + 30 * MS).contains(&took), "{took:?}, not {expected:?}");
}

/// Five calls in 2 s. Each also needs a worker, and there is none for the first 3 s.
#[test]
fn rate_holds_after_a_wait_for_another_member() {
    with_servers(1, async |servers| {
        let session = &servers.client("one").await.sessions[0];
        let options = LockOptions::default().hold_at_least(2 * SECOND);
        let rate = Semaphore::with_options(session, "rate", 5, options).unwrap();
        let workers = Semaphore::new(session, "s", 20).unwrap();
        let held = workers.many(20).unwrap().acquire().await.unwrap();
        let both = MultiLock::of(&rate).and(&workers);
        let call = async |_| {
            let guard = both.acquire_within(HOUR).await.unwrap();
            let began = Instant::now();
            guard.release().await.unwrap();
            began
        };
        let releasing = async {
            sleep(3 * SECOND).await;
            drop(held);
        };
        let (mut calls, ()) = join!(join_all((0..15).map(call)), releasing);
        calls.sort();
        assert!(calls.windows(6).all(|six| six[5] - six[0] >= 2 * SECOND), "{calls:?}");
        sleep(HOUR).await;
    });
}

#[test]
fn cool_down_counts_from_the_guard() {
    with_servers(1, async |servers| {
        let client = servers.client("one").await;
        for is_dropped in [false, true] {
            let options = LockOptions::default().hold_at_least(5 * SECOND);
            let guard = acquire_after(100 * SECOND, &client, options).await;
            let start = Instant::now();
            sleep(SECOND).await;
            if is_dropped {
                drop(guard)
            } else {
                guard.release().await.unwrap()
            }
            drop(client.mutex("a").acquire_within(HOUR).await.unwrap());
            assert_took(start, 5 * SECOND);
        }
    });
}

#[test]
fn longest_hold_counts_from_the_guard() {
    with_servers(1, async |servers| {
        let client = servers.client("one").await;
        for busy in [2 * SECOND, 100 * SECOND] {
            let options = LockOptions::default().lease(SECOND).hold_at_most(3 * SECOND);
            let guard = acquire_after(busy, &client, options).await;
            let start = Instant::now();
            assert_eq!(guard.lost().await.reason, LostReason::HoldLimit);
            assert_took(start, 3 * SECOND - 20 * MS);
        }
    });
}

#[test]
fn fixed_lease_counts_from_the_guard() {
    with_servers(1, async |servers| {
        let client = servers.client("one").await;
        let options = LockOptions::default().fixed(2 * SECOND);
        let guard = acquire_after(1900 * MS, &client, options).await;
        let start = Instant::now();
        guard.lost().await;
        assert_took(start, 2 * SECOND - 30 * MS);
    });
}

/// Nobody has had a guard for the first member when it is given up.
#[test]
fn shutdown_during_the_wait_starts_no_cool_down() {
    with_servers(1, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        let _held = two.mutex("b").acquire().await.unwrap();
        let options = LockOptions::default().hold_at_least(50 * SECOND);
        let a = Mutex::with_options(&one.sessions[0], "a", options).unwrap();
        let both = MultiLock::of(&a).and(&one.mutex("b"));
        let shutting_down = async {
            sleep(SECOND).await;
            one.sessions[0].shutdown(SECOND).await.unwrap();
        };
        assert!(join!(both.acquire(), shutting_down).0.is_err());
        assert!(two.mutex("a").try_acquire().await.unwrap().is_some());
    });
}

/// A single lock is granted long before its caller gets it: the future is not polled, or the message is lost.
#[test]
fn cool_down_of_a_late_grant_is_whole() {
    simulated(Kind::EXCLUSIVE, async |rig: &Rig| {
        for is_lost in [false, true] {
            let options = LockOptions::default().hold_at_least(5 * SECOND);
            let (lock, other) = (rig.lock_with(options).await, rig.lock().await);
            let held = other.acquire().await;
            let mut acquiring = pin!(lock.acquire_within(HOUR));
            assert!(timeout(100 * MS, &mut acquiring).await.is_err());
            if is_lost {
                silence_inbox(rig, lock.client(), 2 * SECOND);
            }
            held.release().await;
            if !is_lost {
                sleep(SECOND).await;
            }
            let guard = acquiring.await.unwrap();
            let start = Instant::now();
            guard.release().await;
            let next = other.acquire_within(HOUR).await.unwrap();
            assert_took(start, 5 * SECOND);
            next.release().await;
        }
    });
}

/// The lease of a grant is chosen by the session that hands the lock over.
#[test]
fn cool_down_ignores_the_settings_of_others() {
    simulated(Kind::EXCLUSIVE, async |rig: &Rig| {
        let lock = rig.lock_with(LockOptions::default().hold_at_least(SECOND)).await;
        let other = rig.client_with(|it| it.grant_lease(5 * SECOND)).await.lock();
        let held = other.acquire().await;
        let mut acquiring = pin!(lock.acquire_within(HOUR));
        assert!(timeout(100 * MS, &mut acquiring).await.is_err());
        held.release().await;
        acquiring.await.unwrap().release().await;
        let start = Instant::now();
        other.acquire_within(HOUR).await.unwrap().release().await;
        assert_took(start, SECOND);
    });
}

/// One call acquires both members, but its future is polled late.
#[test]
fn fixed_lease_of_free_members_is_whole() {
    simulated(&[Kind::Mutex], async |rig: &Rig| {
        let client = rig.client().await;
        let options = LockOptions::default().fixed(10 * SECOND);
        let member = |name| {
            leasehold_mutex::Mutex::with_options(client.session(), name, options.clone()).unwrap()
        };
        let both = leasehold_multi_lock::MultiLock::all(["a", "b"].map(member));
        let late = async {
            both.acquire().await.unwrap().release().await.unwrap();
            let mut acquiring = pin!(both.acquire());
            assert!(futures_util::FutureExt::now_or_never(&mut acquiring).is_none());
            sleep(1500 * MS).await;
            let guard = acquiring.await.unwrap();
            assert!(member("a").remaining().await.unwrap() > Some(9900 * MS));
            guard.release().await.unwrap();
        };
        client.run(Box::pin(late)).await;
    });
}

/// Processes of earlier releases use this order too.
#[test]
fn members_are_sorted_by_their_keys() {
    with_servers(1, async |servers| {
        let client = servers.client("one").await;
        let reader = RwLock::new(&client.sessions[0], "a").unwrap();
        let all =
            MultiLock::all(client.mutexes(["item:6", "item:60", "item:7"])).and(reader.read());
        let guard = all.acquire().await.unwrap();
        let names: Vec<_> = guard.names().map(ToString::to_string).collect();
        assert_eq!(names, ["item:60", "item:6", "item:7", "a"]);
    });
}

/// The documented way to hold more than 64 locks, beside a transfer between its 64th lock and any other.
#[test]
fn parts_in_key_order_never_deadlock() {
    with_servers(1, async |servers| {
        let client = servers.client("one").await;
        let mut locks: Vec<_> = (1..=107).map(|it| client.mutex(&format!("item:{it}"))).collect();
        locks.sort_by_cached_key(|lock| lock.member().key().to_vec());
        for other in &locks {
            let first = MultiLock::all(&locks[..64]).acquire().await.unwrap();
            let transfer = MultiLock::of(&locks[63]).and(other);
            let batch = async {
                sleep(100 * MS).await;
                let second = MultiLock::all(&locks[64..]).acquire().await.unwrap();
                first.release().await.unwrap();
                second.release().await.unwrap();
            };
            join!(transfer.acquire(), batch).0.unwrap().release().await.unwrap();
        }
    });
}

#[test]
fn outage_does_not_add_to_a_cool_down() {
    simulated(&[Kind::Mutex], async |rig: &Rig| {
        let lock = rig.lock_with(LockOptions::default().hold_at_least(20 * SECOND)).await;
        let (hold, start) = (lock.acquire().await, Instant::now());
        rig.simulation().1.restart(15 * SECOND);
        drop(hold);
        drop(lock.acquire_within(HOUR).await.unwrap());
        assert!((20 * SECOND..23 * SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
        sleep(HOUR).await;
    });
}
