//! Waiters get the lock in order of arrival, even if other waiters crash, freeze or leave (I10, I11, I12).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_runtime::LockOptions;
use leasehold_testing::{Bytes, Value};
use leasehold_tests::scenarios::waiting::{line_up, queue_has, waiter};
use leasehold_tests::scenarios::{Kind, Lock, Rig, simulated};
use leasehold_tests::units::{GRACE, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// A waiter that has not contacted the server for this long is skipped.
const WAITER_DEADLINE: Duration = Duration::from_secs(10);
/// How long a grant lasts if the waiter does not use it.
const GRANT_LEASE: Duration = Duration::from_secs(2);

/// The hold ends at various moments of another client's acquire, and in various ways.
#[test]
fn end_of_a_hold_is_never_missed() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for delay in 0..8 {
            for end in 0..4 {
                let hold = lock.acquire().await;
                let waiting = waiter(&other);
                sleep(MS * delay).await;
                let start = Instant::now();
                match end {
                    0 => hold.release().await,
                    1 => drop(hold),
                    2 => assert!(!lock.force_release().await.is_empty()),
                    _ => lock.adopt(&hold.detach()).await.unwrap().release().await,
                }
                let (next, granted) = waiting.await.unwrap();
                assert!(granted - start < 20 * MS, "{delay} ms, {end}: {:?}", granted - start);
                next.release().await;
            }
        }
    });
}

/// The owner of a held lock can acquire it again, and another client can adopt it, although others are waiting.
#[test]
fn holder_enters_again_before_waiters() {
    simulated(&[Kind::Mutex, Kind::FairLock, Kind::Write], async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let outer = lock.acquire().await;
        let waiting = waiter(&other);
        queue_has(&lock, 1).await;
        let inner = lock.by(outer.owner()).try_acquire().await.unwrap().expect("at once");
        outer.release().await;
        let adopted = lock.adopt(&inner.detach()).await.unwrap();
        assert!(!waiting.is_finished());
        let token = adopted.token;
        adopted.release().await;
        let (next, _) = waiting.await.unwrap();
        assert!(next.token > token);
        next.release().await;
    });
}

/// The clients remember the places of their waiters. If the key of the hold is lost too, the first waiter
/// gets the lock within a second.
#[test]
fn order_survives_lost_keys() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, a, b) = (rig.lock().await, rig.lock().await, rig.lock().await);
        let (_, server) = rig.simulation();
        for lost in ["}", ":queue", ":timeout", ""] {
            let hold = holder.acquire().await;
            // If all keys are lost, the order is only known within a client, so all waiters are in the same one.
            let locks = if lost.is_empty() { vec![&a] } else { vec![&a, &b] };
            let line = line_up(&locks, 6).await;
            let start = Instant::now();
            let mut keys: Vec<_> = server.snapshot().into_keys().collect();
            keys.retain(|key| key.0.ends_with(lost.as_bytes()));
            keys.iter().for_each(|key| server.remove(key));
            let is_held = holder.is_locked().await;
            if is_held {
                sleep(2 * SECOND).await;
                hold.release().await;
            }
            let served = line.served_in_order().await;
            assert!(is_held || served[0] - start < SECOND + 50 * MS, "{:?}", served[0] - start);
        }
    });
}

/// Their connections are closed, so the server knows that their messages cannot be delivered.
#[test]
fn crashed_waiters_are_skipped_at_once() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for (crashed, by_force) in [(1, false), (100, false), (100, true)] {
            let dying = rig.lock().await;
            let hold = lock.acquire().await;
            let _dead = line_up(&[&dying], crashed).await;
            let waiting = waiter(&other);
            queue_has(&lock, crashed + 1).await;
            rig.kill(dying.client());
            let start = Instant::now();
            if by_force {
                assert!(!lock.force_release().await.is_empty());
            } else {
                hold.release().await;
            }
            let (next, granted) = waiting.await.unwrap();
            assert!(granted - start < 20 * MS, "{crashed}: {:?}", granted - start);
            next.release().await;
        }
    });
}

/// I12: their connections are open, so the server grants them the lock in vain until their deadlines have
/// passed. All of them have the same deadline.
#[test]
fn frozen_waiters_cost_one_deadline_together() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for frozen in [1, 5, 100] {
            let sleeping = rig.lock().await;
            let hold = lock.acquire().await;
            let line = line_up(&[&sleeping], frozen).await;
            let waiting = waiter(&other);
            queue_has(&lock, frozen + 1).await;
            sleeping.client().process().freeze();
            let start = Instant::now();
            hold.release().await;
            let (next, granted) = waiting.await.unwrap();
            let took = granted - start;
            assert!(took >= GRANT_LEASE - 50 * MS, "{took:?}");
            assert!(took <= WAITER_DEADLINE + GRANT_LEASE + SECOND, "{took:?}");
            next.release().await;
            sleeping.client().process().thaw();
            line.served().await;
        }
    });
}

/// The frozen client holds the lock, and also has the first places in the queue.
#[test]
fn frozen_client_stops_newcomers_until_its_lease_ends() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (frozen, other) = (rig.lock().await, rig.lock().await);
        let start = Instant::now();
        let lost = frozen.acquire().await;
        let line = line_up(&[&frozen], 100).await;
        frozen.client().process().freeze();
        other.acquire().await.release().await;
        let took = start.elapsed();
        assert!(took >= 30 * SECOND && took < 31 * SECOND, "{took:?}");
        frozen.client().process().thaw();
        assert!(!lost.is_held());
        line.served_in_order().await;
    });
}

/// All connections break, or the server restarts, shortly before the release.
#[test]
fn broken_connections_do_not_delay_waiters() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        for (restarts, pause) in [(false, 0), (false, 5), (false, 200), (true, 0), (true, 200)] {
            let hold = lock.acquire().await;
            let waiting = waiter(&other);
            queue_has(&lock, 1).await;
            if restarts {
                rig.simulation().1.restart(100 * MS);
            } else {
                rig.cut(lock.client());
                rig.cut(other.client());
            }
            sleep(MS * pause).await;
            let start = Instant::now();
            hold.release().await;
            let (next, granted) = waiting.await.unwrap();
            let limit = SECOND / 4 + if restarts { GRACE } else { Duration::ZERO };
            assert!(granted - start < limit, "{restarts}, {pause}: {:?}", granted - start);
            next.release().await;
        }
    });
}

/// The waiter cannot subscribe, so it polls after 10 ms, and later at intervals of up to 200 ms.
#[test]
fn unsubscribed_waiter_polls_more_often() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let waiting = waiter(&other);
        queue_has(&lock, 1).await;
        let (_, server) = rig.simulation();
        server.refuse_connections(5 * SECOND);
        let mut inbox = rig.connections(other.client());
        inbox.retain(|connection| server.is_subscribed(*connection));
        inbox.into_iter().for_each(|connection| server.cut(connection));

        let checks = || other.client().session().statistics().checks;
        let before = checks();
        sleep(2 * SECOND).await;
        let asked = checks() - before;
        assert!((10..=20).contains(&asked), "{asked} times in 2 s");
        let start = Instant::now();
        hold.release().await;
        let (next, granted) = waiting.await.unwrap();
        assert!(granted - start <= 210 * MS, "{:?}", granted - start);
        next.release().await;
    });
}

/// They poll at random intervals, and compete with waiters that receive messages.
#[test]
fn clients_without_subscriptions_get_their_turns() {
    async fn use_lock(lock: &Lock) {
        let hold = lock.acquire().await;
        sleep(5 * MS).await;
        hold.release().await;
    }
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (other, mut polling) = (rig.lock().await, Vec::new());
        for _ in 0..8 {
            polling.push(rig.lock().await);
        }
        rig.simulation().1.forbid(Some("subscribe"));
        polling.iter().for_each(|lock| rig.cut(lock.client()));
        let others = [(); 3].map(|()| {
            let lock = other.clone();
            tokio::spawn(async move {
                loop {
                    use_lock(&lock).await;
                }
            })
        });
        let start = Instant::now();
        join_all(polling.iter().map(use_lock)).await;
        assert!(start.elapsed() < SECOND, "{:?}", start.elapsed());
        others.iter().for_each(JoinHandle::abort);
        let pushed = |lock: &Lock| lock.client().session().statistics().pushed_grants;
        assert!(pushed(&other) > 0 && polling.iter().all(|lock| pushed(lock) == 0));
    });
}

/// The release works without sending a message, and the waiter's next check finds the free lock.
#[test]
fn waiters_are_served_without_the_right_to_publish() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let waiting = waiter(&other);
        queue_has(&lock, 1).await;
        rig.simulation().1.forbid(Some("publish"));
        let start = Instant::now();
        hold.release().await;
        let (next, granted) = waiting.await.unwrap();
        assert!(granted - start <= SECOND + 10 * MS, "{:?}", granted - start);
        assert_eq!(other.client().session().statistics().pushed_grants, 0);
        next.release().await;
    });
}

/// Others can overtake it while it is silent. When it returns, it is before them again.
#[test]
fn silent_waiter_returns_to_its_place() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, sleeper) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let line = line_up(&[&sleeper, &lock, &lock], 3).await;
        let places = lock.waiters().await;
        sleeper.client().process().freeze();
        sleep(WAITER_DEADLINE + 2 * SECOND).await;
        assert_eq!(lock.waiters().await, places[1..]);
        sleeper.client().process().thaw();
        sleep(2 * SECOND).await;
        assert_eq!(lock.waiters().await, places);
        hold.release().await;
        line.served_in_order().await;
    });
}

/// The waiter was granted the lock while it was frozen, and the grant has expired.
#[test]
fn waiter_that_missed_its_grant_queues_again() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, sleeper) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let late = waiter(&sleeper);
        queue_has(&lock, 1).await;
        let second = waiter(&lock);
        queue_has(&lock, 2).await;
        let third = waiter(&lock);
        queue_has(&lock, 3).await;
        let places = lock.waiters().await;
        sleeper.client().process().freeze();
        hold.release().await;
        let (hold, _) = second.await.unwrap();
        sleeper.client().process().thaw();
        sleep(100 * MS).await; // Its check may put it back before it has read the message about the grant.
        assert_eq!(lock.waiters().await, [places[2].clone(), places[0].clone()]);
        hold.release().await;
        for waiting in [third, late] {
            waiting.await.unwrap().0.release().await;
        }
    });
}

/// Dead waiters behind a living one remain in the queue until a newcomer needs their places.
#[test]
fn dead_waiters_leave_room_for_newcomers() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock_with(LockOptions::default().max_waiters(5)).await;
        let dying = rig.lock().await;
        let hold = lock.acquire().await;
        let first = line_up(&[&lock], 1).await;
        let _dead = line_up(&[&dying], 4).await;
        rig.kill(dying.client());
        sleep(WAITER_DEADLINE + SECOND).await;
        let newcomer = waiter(&lock);
        queue_has(&lock, 2).await;
        hold.release().await;
        first.served_in_order().await;
        newcomer.await.unwrap().0.release().await;
    });
}

/// The deadline of each waiter, by the server's clock.
fn deadlines(rig: &Rig) -> BTreeMap<Bytes, u64> {
    let (_, server) = rig.simulation();
    let mut found = BTreeMap::new();
    for (key, item) in server.snapshot() {
        let Value::Hash(waiters) = item.value else { continue };
        if key.0.ends_with(b":timeout") {
            found.extend(waiters.into_iter().filter(|(id, _)| id.0 != b"#").map(|(id, value)| {
                let value = String::from_utf8(value.0).unwrap();
                let deadline = value.split(['|', '!']).next().unwrap();
                (id, deadline.parse().unwrap())
            }));
        }
    }
    found
}

/// I12: the first waiter dies, or gets the lock. The others are frozen, so they cannot extend
/// their own deadlines.
#[test]
fn deadlines_of_waiters_are_independent() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, first, others) = (rig.lock().await, rig.lock().await, rig.lock().await);
        for dies in [false, true] {
            let hold = lock.acquire().await;
            let head = waiter(&first);
            queue_has(&lock, 1).await;
            let line = line_up(&[&others], 3).await;
            others.client().process().freeze();
            let before = deadlines(rig);
            let latest = rig.simulation().1.time() + WAITER_DEADLINE;
            assert!(before.values().all(|deadline| u128::from(*deadline) <= latest.as_millis()));
            if dies {
                rig.kill(first.client());
            }
            hold.release().await;
            let after = deadlines(rig);
            assert_eq!((before.len(), after.len()), (4, if dies { 2 } else { 3 }));
            assert!(after.iter().all(|(id, deadline)| before[id] == *deadline));
            others.client().process().thaw();
            if !dies {
                head.await.unwrap().0.release().await;
            }
            line.served().await;
        }
    });
}
