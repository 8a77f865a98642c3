//! Waiters that do not listen are passed, unless they poll or their fair lock waits for them (I12, I21).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use leasehold_fair_lock::{FairLock, LockOptions};
use leasehold_runtime::AcquireError;
use leasehold_rwlock::RwLock;
use leasehold_semaphore::Semaphore;
use leasehold_testing::Value;
use leasehold_tests::scenarios::waiting::{line_up, queue_has, waiter};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::client::stop_listening;

const FAIR: &[Kind] = &[Kind::FairLock];

fn spawn_in<T: Send + 'static>(
    client: &Client,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let client = client.clone();
    tokio::spawn(async move { client.run(task).await })
}

#[test]
fn killed_writer_stops_no_reader() {
    simulated(&[Kind::Write], async |rig| {
        let (reader, dying) = (rig.client().await, rig.lock().await);
        let read = RwLock::new(reader.session(), "lock").unwrap().read().clone();
        let _long = reader.run(read.acquire()).await.unwrap();
        let _writer = waiter(&dying);
        queue_has(&reader.lock(), 1).await;
        let behind = spawn_in(&reader, read.acquire());
        queue_has(&reader.lock(), 2).await;
        rig.kill(dying.client());
        sleep(10 * MS).await;
        assert!(reader.run(read.try_acquire()).await.unwrap().is_some());
        drop(behind.await.unwrap().unwrap());
    });
}

/// Nobody else calls, so it is the check of the waiter behind that passes it.
#[test]
fn killed_heavy_waiter_stops_no_light_one() {
    simulated(&[Kind::OnePermit], async |rig| {
        let (client, dying) = (rig.client().await, rig.client().await);
        let permits = |client: &Client| Semaphore::new(client.session(), "permits", 3).unwrap();
        let _long = client.run(permits(&client).acquire()).await.unwrap();
        let _heavy = spawn_in(&dying, permits(&dying).many(3).unwrap().acquire_within(MINUTE));
        sleep(10 * MS).await;
        let light = spawn_in(&client, permits(&client).acquire());
        sleep(10 * MS).await;
        assert!(!light.is_finished());
        rig.kill(&dying);
        let start = Instant::now();
        drop(light.await.unwrap().unwrap());
        assert!(start.elapsed() < SECOND + 10 * MS, "{:?}", start.elapsed());
    });
}

#[test]
fn killed_waiters_leave_room_at_once() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock_with(LockOptions::default().max_waiters(3)).await;
        let dying = rig.lock().await;
        let hold = lock.acquire().await;
        let first = line_up(&[&lock], 1).await;
        let _dead = line_up(&[&dying], 2).await;
        rig.kill(dying.client());
        sleep(10 * MS).await;
        let newcomer = waiter(&lock);
        queue_has(&lock, 2).await;
        hold.release().await;
        first.served_in_order().await;
        newcomer.await.unwrap().0.release().await;
    });
}

/// One sample shows only 16 of them, and these newcomers travel together.
#[test]
fn many_killed_waiters_leave_room_for_a_group() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock_with(LockOptions::default().max_waiters(50)).await;
        let dying = rig.lock().await;
        let _hold = lock.acquire().await;
        let _first = line_up(&[&lock], 1).await;
        let _dead = line_up(&[&dying], 49).await;
        rig.kill(dying.client());
        sleep(10 * MS).await;
        for waited in join_all((0..30).map(|_| lock.acquire_within(100 * MS))).await {
            assert!(matches!(waited, Err(AcquireError::TimedOut { .. })), "{:?}", waited.err());
        }
    });
}

/// There are more waiters than one check asks for.
#[test]
fn passed_waiters_return_to_their_places() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, absent) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let early = line_up(&[&absent], 120).await;
        let late = line_up(&[&lock], 2).await;
        let places = lock.waiters().await;
        absent.client().process().freeze();
        rig.cut(absent.client());
        queue_has(&lock, 2).await;
        absent.client().process().thaw();
        queue_has(&lock, 122).await;
        assert_eq!(lock.waiters().await, places);
        hold.release().await;
        assert!(early.served_in_order().await.last() <= late.served_in_order().await.first());
    });
}

/// A reader tries all the time, from the moment when the writer is in the queue.
#[test]
fn polling_writer_is_never_passed() {
    simulated(&[Kind::Write], async |rig| {
        let reader = rig.client().await;
        let read = RwLock::new(reader.session(), "lock").unwrap().read().clone();
        for check_every in [SECOND, 20 * MS] {
            rig.simulation().1.forbid(None);
            let polling =
                rig.client_with(|it| it.check_every(check_every).grant_lease(2 * check_every));
            let polling = polling.await;
            stop_listening(rig, &polling).await;
            let long = reader.run(read.acquire()).await.unwrap();
            let writer = waiter(&polling.lock());
            queue_has(&reader.lock(), 1).await;
            let start = Instant::now();
            while start.elapsed() < 3 * SECOND {
                let tried = reader.run(read.try_acquire()).await.unwrap();
                assert!(tried.is_none(), "{check_every:?}: after {:?}", start.elapsed());
            }
            reader.run(long.release()).await.unwrap();
            writer.await.unwrap().0.release().await;
        }
    });
}

/// Jobs of three processes in the queue of a fair lock that a fourth one holds.
struct Jobs {
    clients: Vec<Client>,
    tasks: Vec<JoinHandle<()>>,
    ran: Arc<Mutex<Vec<usize>>>,
}

fn fair_lock(client: &Client, absence: Duration) -> FairLock {
    let lock =
        FairLock::with_options(client.session(), "lock", LockOptions::default().wait_forever());
    lock.unwrap().wait_for_absent(absence).unwrap()
}

impl Jobs {
    async fn submit(rig: &Rig, absence: Duration) -> Self {
        let clients = vec![rig.client().await, rig.client().await, rig.client().await];
        let mut jobs = Self { clients, tasks: Vec::new(), ran: Arc::default() };
        for number in 0..12 {
            let (client, ran) = (&jobs.clients[number % 3], jobs.ran.clone());
            let place = client.run(fair_lock(client, absence).enqueue()).await.unwrap();
            jobs.tasks.push(spawn_in(client, async move {
                let guard = place.acquire().await.unwrap();
                ran.lock().unwrap().push(number);
                sleep(30 * MS).await;
                guard.release().await.unwrap();
            }));
        }
        sleep(2500 * MS).await;
        jobs
    }

    async fn order(self) -> Vec<usize> {
        try_join_all(self.tasks).await.unwrap();
        self.ran.lock().unwrap().clone()
    }
}

/// The server notices that the connections are gone, or they only fall silent. The longest absence outlasts the
/// deadline of an ordinary waiter.
#[test]
fn order_survives_a_reconnection_only_with_the_option() {
    simulated(FAIR, async |rig| {
        let lock = rig.lock().await;
        for (absence, away) in [(0, 1), (1, 1), (5, 5), (20, 20), (1, 8)] {
            for is_noticed in [true, false] {
                let hold = lock.acquire().await;
                let jobs = Jobs::submit(rig, absence * SECOND).await;
                let absent = jobs.clients[0].clone();
                absent.process().freeze();
                if is_noticed {
                    rig.cut(&absent);
                }
                sleep(10 * MS).await;
                hold.release().await;
                sleep(away * SECOND - 50 * MS).await;
                absent.process().thaw();
                let order = jobs.order().await;
                let is_kept = away <= absence || (!is_noticed && away < 10);
                assert_eq!(
                    order.is_sorted(),
                    is_kept,
                    "{absence}, {away}, {is_noticed}: {order:?}"
                );
            }
        }
    });
}

/// The process of the first job is the last to return.
#[test]
fn order_survives_a_restart_with_the_option() {
    simulated(FAIR, async |rig| {
        let (lock, (_, server)) = (rig.lock().await, rig.simulation());
        for (absence, loses_data) in [(0, false), (0, true), (8, false), (8, true)] {
            let hold = lock.acquire().await;
            let jobs = Jobs::submit(rig, absence * SECOND).await;
            let (slow, start) = (jobs.clients[0].clone(), Instant::now());
            slow.process().freeze();
            server.restart(2 * SECOND);
            if loses_data {
                server.clear();
            }
            drop(hold);
            sleep(7500 * MS).await; // The grace is over.
            if loses_data && absence > 0 {
                assert_eq!(lock.holders().await[0].label, "kept for absent waiters");
            }
            slow.process().thaw();
            let order = jobs.order().await;
            assert_eq!(order.is_sorted(), absence > 0, "{absence}, {loses_data}: {order:?}");
            assert!(start.elapsed() < 10 * SECOND, "{:?}", start.elapsed());
        }
    });
}

/// The server returns with a queue that is some seconds old, so what it has promised ends too early.
#[test]
fn order_survives_an_older_snapshot() {
    simulated(FAIR, async |rig| {
        let (lock, (_, server)) = (rig.lock().await, rig.simulation());
        let hold = lock.acquire().await;
        let jobs = Jobs::submit(rig, 10 * SECOND).await;
        let (key, item) =
            server.snapshot().into_iter().find(|it| it.0.0.ends_with(b":timeout")).unwrap();
        let Value::Hash(deadlines) = item.value else { panic!("{item:?}") };
        sleep(6 * SECOND).await;
        let slow = jobs.clients[0].clone();
        slow.process().freeze();
        server.restart(2 * SECOND);
        for (id, deadline) in &deadlines {
            let [key, id, deadline] = [&key, id, deadline].map(|it| str::from_utf8(&it.0).unwrap());
            server.run(&["HSET", key, id, deadline]);
        }
        drop(hold);
        sleep(9 * SECOND).await;
        slow.process().thaw();
        assert_eq!(jobs.order().await, Vec::from_iter(0..12));
    });
}

/// Two of the three processes crash. Their jobs alternate with those of the third.
#[test]
fn absent_waiters_share_the_stated_time() {
    simulated(FAIR, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let mut jobs = Jobs::submit(rig, 5 * SECOND).await;
        jobs.clients[..2].iter().for_each(|client| rig.kill(client));
        jobs.tasks = jobs.tasks.drain(..).skip(2).step_by(3).collect();
        let start = Instant::now();
        hold.release().await;
        assert_eq!(jobs.order().await, [2, 5, 8, 11]);
        assert!((5 * SECOND..8 * SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
    });
}

/// Such a grant is neither the short one nor a full lease.
#[test]
fn long_grant_keeps_the_cool_down_short() {
    simulated(FAIR, async |rig| {
        let (lock, client) = (rig.lock().await, rig.client().await);
        let options = LockOptions::default().hold_at_least(3 * SECOND);
        let patient = FairLock::with_options(client.session(), "lock", options).unwrap();
        let hold = lock.acquire().await;
        let waiting = spawn_in(&client, patient.wait_for_absent(5 * SECOND).unwrap().acquire());
        sleep(500 * MS).await;
        hold.release().await;
        client.run(waiting.await.unwrap().unwrap().release()).await.unwrap();
        let closed = lock.remaining().await.unwrap();
        assert!(closed.abs_diff(3 * SECOND) < 10 * MS, "{closed:?}");
        sleep(closed).await;
    });
}

#[test]
fn absence_longer_than_the_lease_is_refused() {
    simulated(FAIR, async |rig| {
        let client = rig.client().await;
        let lock = |options| {
            leasehold_fair_lock::FairLock::with_options(client.session(), "lock", options).unwrap()
        };
        let refused = lock(LockOptions::default().lease(MINUTE / 2)).wait_for_absent(MINUTE);
        assert_eq!(refused.unwrap_err().setting(), "wait_for_absent");
        assert!(
            lock(LockOptions::default()).wait_for_absent(MINUTE).is_ok(),
            "a default gives way"
        );
    });
}
