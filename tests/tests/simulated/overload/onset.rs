//! The first waiters of an overload have places of their own, and all of them have to leave the queue again.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_runtime::{AcquireError, Event, LockOptions};
use leasehold_tests::scenarios::{Client, Hold, Kind, Lock, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

use super::offer;
use crate::client::count_recorded;

/// Too few give up on each lock to count as an overload, and a full backlog takes longer than leaving may. The waiters of
/// the first second keep this server busy for a while, so only the time after that counts.
#[test]
fn many_busy_locks_stay_in_use_on_a_slow_server() {
    simulated(&[Kind::Mutex], async |rig| {
        // The server gets to know the script of a check, or it would be charged for twice.
        let lock = rig.lock().await;
        let _hold = lock.acquire().await;
        lock.acquire_within(2 * SECOND).await.map(drop).unwrap_err();
        rig.simulation().1.set_cost(MS);
        for is_dropped in [false, true] {
            let (client, late) = (rig.client().await, Instant::now() + 5 * SECOND);
            let lock = |number| client.lock_with(&format!("{number}"), LockOptions::default());
            let locks: Vec<_> = (0..100).map(lock).collect();
            let request = move |lock: Lock| async move {
                let _hold = match is_dropped {
                    true => timeout(SECOND, lock.acquire()).await.ok()?.into(),
                    false => lock.acquire_within(SECOND).await.ok(),
                }?;
                let granted = Instant::now();
                sleep(SECOND).await;
                Some(granted)
            };
            let load = offer(&client, (2, 15 * SECOND), move |number| {
                request(locks[number as usize % 100].clone())
            });
            let steady = late..late + 10 * SECOND;
            let served =
                load.await.unwrap().into_iter().flatten().filter(|at| steady.contains(at)).count();
            assert!(served >= 600, "dropped: {is_dropped}, {served} of at most 1,000");
            client.is_idle().await;
        }
    });
}

/// The waiters of the first second would need as much of the server for their checks as they did to join the queues.
#[test]
fn holds_are_renewed_while_the_first_waiters_give_up() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, options) = ([rig.client().await, rig.client().await], LockOptions::default());
        let lock = move |client: &Client, number: u32| {
            client.lock_with(&format!("{}", number % 5), options.clone().lease(5 * SECOND))
        };
        let holds = join_all((0..5).map(async |it| lock(&clients[0], it).acquire().await)).await;
        rig.simulation().1.set_cost(MS);
        let loads = clients.each_ref().map(|client| {
            let (own, lock) = (client.clone(), lock.clone());
            offer(client, (1, 6 * SECOND), move |number| {
                let lock = lock(&own, number);
                async move { lock.acquire_within(SECOND).await.is_ok() }
            })
        });
        let granted = join_all(loads).await.into_iter().flat_map(Result::unwrap);
        assert_eq!(granted.filter(|it| *it).count(), 0, "a hold was lost");
        join_all(holds.into_iter().map(Hold::release)).await;
        join_all(clients.iter().map(Client::is_idle)).await;
    });
}

/// These renewals alone take a third of the server's time, and share their connection with the cancellations.
#[test]
fn many_holds_are_renewed_while_dropped_waiters_are_cancelled() {
    simulated(&[Kind::Mutex], async |rig| {
        let clients = [rig.client().await, rig.client().await];
        let lock = |client: &Client, number: u32| {
            client.lock_with(&format!("{number}"), LockOptions::default().lease(5 * SECOND))
        };
        let hold = async |number: u32| lock(&clients[number as usize % 2], number).acquire().await;
        let holds = join_all((0..500).map(hold)).await;
        rig.simulation().1.set_cost(MS);
        let loads = clients.each_ref().map(|client| {
            let own = client.clone();
            offer(client, (1, 6 * SECOND), move |number| {
                let lock = lock(&own, number % 100);
                async move { timeout(SECOND, lock.acquire()).await.is_ok() }
            })
        });
        join_all(loads).await;
        let losses = |client: &Client| client.reported(|event| matches!(event, Event::Lost { .. }));
        assert_eq!(clients.each_ref().map(losses), [0, 0]);
        join_all(holds.into_iter().map(Hold::release)).await;
        join_all(clients.iter().map(Client::is_idle)).await;
    });
}

/// Leaving takes these waiters 200 ms of the server's time.
#[test]
fn free_lock_does_not_wait_for_all_waiters_that_leave() {
    simulated(&[Kind::Mutex], async |rig| {
        let (_hold, lock) = (rig.lock().await.acquire().await, rig.lock().await);
        let free = lock.client().lock_with("free", LockOptions::default());
        lock.acquire_within(10 * MS).await.map(drop).unwrap_err();
        let waiting = join_all((0..4000).map(|_| lock.acquire_within(SECOND / 2)));
        let beside = async {
            sleep(SECOND / 2 - 10 * MS).await;
            rig.simulation().1.set_cost(MS / 20);
            sleep(20 * MS).await;
            free.acquire_within(50 * MS).await.expect("it is free").release().await;
        };
        let (waited, ()) = tokio::join!(waiting, beside);
        assert!(waited.iter().all(|it| matches!(it, Err(AcquireError::TimedOut { .. }))));
        lock.client().is_idle().await;
    });
}

/// A call to leave that gets no reply in time is followed by a cancellation, which would double the backlog.
#[test]
fn waiter_leaves_with_one_call_if_the_server_is_behind() {
    simulated(&[Kind::Mutex, Kind::FairLock], async |rig| {
        let holder = rig.client_with(|it| it.accept_data_loss()).await; // It sends no heartbeat.
        let (_hold, lock) = (holder.lock().acquire().await, rig.lock().await);
        let (server, start) = (&rig.simulation().1, Instant::now());
        lock.acquire_within(10 * MS).await.map(drop).unwrap_err();
        let slow_calls = async {
            sleep(10 * MS).await;
            server.set_cost(150 * MS);
            drop(tokio::join!(lock.try_acquire(), lock.try_acquire()));
            server.set_cost(300 * MS);
            server.calls()
        };
        let (waited, before) = tokio::join!(lock.acquire_within(400 * MS), slow_calls);
        assert!(matches!(waited, Err(AcquireError::TimedOut { .. })));
        assert!(start.elapsed() < 450 * MS);
        server.start_recording();
        sleep(SECOND).await;
        let inbox_tests = count_recorded(server, "PUBLISH");
        assert_eq!((server.calls() - before - inbox_tests, inbox_tests), (1, 1));
        server.set_cost(Duration::ZERO);
        lock.client().is_idle().await;
    });
}

/// With 64 at a time, these cancellations would take 1.6 s.
#[test]
fn distant_server_gets_more_cancellations_at_a_time() {
    simulated(&[Kind::Mutex], async |rig| {
        let (holder, (network, server)) = (rig.lock().await, rig.simulation());
        let _hold = holder.acquire().await;
        network.set_round_trip(50 * MS); // It has never been near.
        let client = rig.client().await;
        network.set_round_trip(MS);
        rig.connections(&client).into_iter().for_each(|id| server.delay(id, 25 * MS));
        let lock = client.lock();
        timeout(2 * SECOND, join_all((0..2000).map(|_| lock.acquire())))
            .await
            .map(drop)
            .unwrap_err();
        assert_eq!(holder.queue().await.length, 2000);
        sleep(700 * MS).await;
        assert_eq!(holder.queue().await.length, 0);
    });
}

/// The calls of the first 256 get no reply in time, so the others get no turn.
#[test]
fn waiter_keeps_a_grant_while_it_waits_for_its_turn_to_leave() {
    simulated(&[Kind::Read], async |rig| {
        let (writer, lock) = (rig.client().await, rig.lock().await);
        let writing = Kind::Write.lock(writer.session(), "lock", LockOptions::default());
        let guard = writer.run(writing.try_acquire()).await.unwrap().unwrap();
        let releasing = async {
            sleep(490 * MS).await;
            let last = *rig.connections(lock.client()).last().unwrap();
            rig.simulation().1.silence(last, 400 * MS);
            sleep(20 * MS).await;
            writer.run(guard.release()).await.unwrap();
        };
        let waiting = join_all((0..300).map(|_| lock.acquire_within(500 * MS)));
        let (waited, ()) = tokio::join!(waiting, releasing);
        assert_eq!(waited.iter().flatten().count(), 300 - 256);
    });
}
