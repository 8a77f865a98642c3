//! The number of commands and connections that locks need.

use futures_util::future::join_all;
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Client, Kind, simulated};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::client::assert_after;

/// Tests of overload rely on this: calls wait for each other, and a group costs as much as its members.
#[test]
fn simulated_server_charges_for_each_call() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        client.lock().acquire().await.release().await;
        let lock = |number: u32| client.lock_with(&number.to_string(), LockOptions::default());
        let locks: Vec<_> = (0..100).map(lock).collect();
        let (_, server) = rig.simulation();
        server.set_cost(MS * 3 / 4);
        let (calls, commands, start) = (server.calls(), server.commands(), Instant::now());
        let holds = client.run(join_all(locks.iter().map(|lock| lock.acquire()))).await;
        assert_after(start, Instant::now(), 75 * MS);
        assert_eq!(server.calls() - calls, 100);
        assert!(server.commands() - commands < 10);
        drop(holds);
        client.is_idle().await;
    });
}

fn checks(clients: &[Client]) -> u64 {
    clients.iter().map(|client| client.session().statistics().checks).sum()
}

/// The number of waiters and processes does not matter. There can be fewer commands, because calls that are made
/// at the same time travel together. Each process also sends about one check per second, which is not counted here.
#[test]
fn acquire_and_release_are_two_commands_in_a_crowd() {
    simulated(Kind::ALL, async |rig| {
        let clients = [rig.client().await, rig.client().await, rig.client().await];
        clients[0].lock().acquire().await.release().await;
        let (_, server) = rig.simulation();
        let (commands, checked) = (server.commands(), checks(&clients));
        let mut tasks = JoinSet::new();
        for number in 0..300 {
            let lock = clients[number % 3].lock();
            tasks.spawn(async move {
                for _ in 0..2 {
                    lock.acquire_within(HOUR).await.unwrap().release().await;
                }
            });
        }
        tasks.join_all().await;
        let sent = server.commands() - commands - (checks(&clients) - checked);
        assert!(sent <= 1210, "{sent} commands for 600 holds");
    });
}

/// This includes the holder's renewals.
#[test]
fn idle_waiters_send_two_commands_a_second() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, client) = (rig.lock().await, rig.client().await);
        let hold = holder.acquire().await;
        let mut waiters = JoinSet::new();
        for _ in 0..100 {
            let lock = client.lock();
            waiters.spawn(async move { lock.acquire_within(HOUR).await.unwrap().release().await });
        }
        sleep(SECOND).await;
        let (_, server) = rig.simulation();
        let before = server.commands();
        sleep(MINUTE).await;
        let sent = server.commands() - before - 60; // The holder sends a heartbeat every second.
        assert!((60..=120).contains(&sent), "{sent}");
        hold.release().await;
        waiters.join_all().await;
    });
}

/// A few calls renew all locks.
#[test]
fn thousands_of_locks_share_three_connections() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, mut holds) = (rig.client().await, Vec::new());
        for number in 0..3000 {
            let lock = client.lock_with(&format!("lock {number}"), LockOptions::default());
            holds.push(lock.acquire().await);
        }
        let (_, server) = rig.simulation();
        assert!(server.connections().len() <= 3);
        let before = server.commands();
        sleep(MINUTE).await;
        assert!(holds.iter().all(|hold| hold.is_held()));
        let sent = server.commands() - before;
        assert!(sent < 400, "{sent} commands to renew 3,000 locks six times");
        drop(holds);
        client.is_idle().await;
    });
}
