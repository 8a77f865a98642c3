//! Clients with many locks, and queues with many waiters.

mod operators;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold_runtime::{Event, LockOptions};
use leasehold_tests::scenarios::waiting::{line_up, queue_has, waiter};
use leasehold_tests::scenarios::{Hold, Kind, Rig, simulated};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};

use crate::client::stop_listening;

/// A few calls renew hundreds of locks over three connections, while others are acquired and
/// released.
#[test]
fn client_holds_hundreds_of_locks() {
    simulated(Kind::ALL, async |rig| {
        let client = rig.client().await;
        let (mut holds, mut others) = (Vec::new(), JoinSet::new());
        for number in 0..300 {
            let lock = client.lock_with(&format!("stable {number}"), LockOptions::default());
            holds.push(lock.acquire().await);
        }
        let start = Instant::now();
        let before = client.session().statistics().renewals;
        for number in 0..20 {
            let lock = client.lock_with(&format!("loose {number}"), LockOptions::default());
            others.spawn(async move {
                while start.elapsed() < 300 * SECOND {
                    let hold = lock.acquire().await;
                    sleep(SECOND * (number % 12)).await;
                    hold.release().await;
                    sleep(SECOND).await;
                }
            });
        }
        others.join_all().await;
        assert!(holds.iter().all(Hold::is_held));
        assert!(rig.connections(&client).len() <= 3);
        let calls = client.session().statistics().renewals - before;
        assert!(calls < 300, "{calls} calls for 9000 renewals");
        assert_eq!(client.reported(|event| matches!(event, Event::Lost { .. })), 0);
        for hold in holds {
            hold.release().await;
        }
    });
}

/// Redis needs six seconds to renew everything. If the client sent all renewals at once, most replies would come too
/// late, and it would send them again and again. A very short lease is lost meanwhile, but its holder learns that in
/// time.
#[test]
fn slow_server_keeps_up_with_renewals() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let mut holds = Vec::new();
        for number in 0..16_000 {
            let lock = client.lock_with(&number.to_string(), LockOptions::default());
            holds.push(lock.acquire().await);
        }
        let short =
            client.lock_with("short", LockOptions::default().lease(SECOND / 2)).acquire().await;
        rig.simulation().1.slow_down(Duration::from_nanos(1_900));
        rig.cut(&client); // now the client asks about everything
        let start = Instant::now();
        short.lost().await;
        assert!(start.elapsed() < SECOND, "the loss was reported after {:?}", start.elapsed());
        sleep(120 * SECOND).await;
        assert_eq!(holds.iter().filter(|hold| !hold.is_held()).count(), 0);
        rig.simulation().1.slow_down(Duration::ZERO);
        drop((holds, short));
        client.is_idle().await;
    });
}

/// Redis needs longer than a lease for all cancellations, so the session may send only a few at a time.
#[test]
fn burst_of_cancellations_delays_no_renewal() {
    simulated(&[Kind::Mutex], async |rig| {
        let lock = rig.lock_with(LockOptions::default().lease(4 * SECOND)).await;
        let hold = lock.acquire().await;
        let waiters: Vec<_> = (0..4_000).map(|_| waiter(&lock)).collect();
        queue_has(&lock, 4_000).await;
        rig.simulation().1.slow_down(Duration::from_micros(5));
        waiters.iter().for_each(JoinHandle::abort);
        sleep(9 * SECOND).await;
        assert_eq!(lock.client().session().statistics().tracked, 1);
        assert_eq!(lock.client().reported(|_| true), 0);
        hold.release().await;
    });
}

/// The first waiters are frozen and do not take the free lock. The waiters behind them still check only once a
/// second.
#[test]
fn frozen_waiters_cause_no_extra_checks() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, frozen) = (rig.lock().await, rig.lock().await);
        let hold = lock.acquire().await;
        let first = line_up(&[&frozen], 50).await;
        let (a, b) = (rig.lock().await, rig.lock().await);
        let line = line_up(&[&a, &b], 100).await;
        frozen.client().process().freeze();
        hold.release().await;
        let (_, server) = rig.simulation();
        let before = server.commands();
        sleep(9 * SECOND).await;
        let asked = server.commands() - before;
        assert!(asked < 2 * 2 * 9, "two clients asked {asked} times in 9 s");
        assert_eq!(lock.queue().await.length, 149);
        frozen.client().process().thaw();
        line.served().await;
        first.served().await;
    });
}

/// The keys of a dead client are deleted by their expiry alone.
#[test]
fn keys_of_a_killed_client_expire() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let client = rig.client().await;
        let mut holds = Vec::new();
        for number in 0..100 {
            let lock = client.lock_with(&format!("lock {number}"), LockOptions::default());
            holds.push(lock.acquire().await);
            drop(waiter(&lock));
            queue_has(&lock, 1).await;
        }
        rig.kill(&client);
        let (_, server) = rig.simulation();
        assert!(server.snapshot().len() >= 300);
        assert!(server.snapshot().values().all(|item| item.expires_ms.is_some()));
        sleep(3601 * SECOND).await;
        assert_eq!(server.snapshot().len(), 0);
    });
}

/// Far more guards are dropped during an outage than the session can try to release at a time.
#[test]
fn expired_holds_are_forgotten_during_an_outage() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, mut holds) = (rig.client().await, Vec::new());
        // The releases of the long leases come first, and keep their turns.
        for (count, lease) in [(300, 60 * SECOND), (2_000, 3 * SECOND)] {
            for _ in 0..count {
                let options = LockOptions::default().lease(lease);
                holds.push(client.lock_with(&holds.len().to_string(), options).acquire().await);
            }
        }
        rig.silence(&client, 100 * SECOND);
        drop(holds);
        sleep(4 * SECOND).await;
        assert_eq!(client.session().statistics().tracked, 300);
        sleep(57 * SECOND).await;
        assert_eq!(client.session().statistics().tracked, 0);
        assert_eq!(client.reported(|event| matches!(event, Event::ReleaseUnknown { .. })), 2_300);
        sleep(60 * SECOND).await;
    });
}

/// The numbers of the waiters that get a fair lock within five seconds, if they poll a distant server.
async fn served_by_polling(rig: &Rig, waiters: usize) -> Vec<usize> {
    let (_, server) = rig.simulation();
    server.forbid(None);
    let lock = rig.lock().await;
    let (first, served) = (lock.acquire().await, Arc::new(Mutex::new(Vec::new())));
    let mut tasks = JoinSet::new();
    for number in 0..waiters {
        let (lock, served) = (lock.clone(), served.clone());
        tasks.spawn(async move {
            let Ok(hold) = lock.acquire_within(HOUR).await else { return };
            served.lock().unwrap().push(number);
            drop(hold.try_release().await);
        });
    }
    queue_has(&lock, waiters as u64).await;
    stop_listening(rig, lock.client()).await;
    rig.connections(lock.client()).into_iter().for_each(|id| server.delay(id, 40 * MS));
    sleep(3 * SECOND).await;
    first.release().await;
    sleep(5 * SECOND).await;
    let served = served.lock().unwrap().clone();
    let left = usize::try_from(lock.queue().await.length).unwrap();
    assert!(served.len() + left + 3 >= waiters, "only {left} of {waiters} are in the queue");
    tasks.shutdown().await;
    lock.client().is_idle().await;
    served
}

/// If the checks of 3,000 waiters were sent one after the other, they would take longer than a waiter is expected.
#[test]
fn long_polling_queue_keeps_its_pace_and_order() {
    simulated(&[Kind::FairLock], async |rig| {
        let (short, long) = (served_by_polling(rig, 50).await, served_by_polling(rig, 3000).await);
        assert!(long.iter().copied().eq(0..long.len()), "{long:?}");
        assert!(short.len() >= 10 && long.len() * 10 >= short.len() * 9, "{short:?}, {long:?}");
    });
}
