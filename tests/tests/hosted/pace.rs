//! How quickly and how often waiters poll a server that sends no messages, in simulated time.

use std::time::Duration;

use leasehold::{Event, Latch, LockOptions};
use leasehold_tests::scenarios::waiting::{line_up, waiter};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Clients that keep polling, because they cannot subscribe for another test of their inboxes.
async fn polling<const COUNT: usize>(rig: &Rig) -> [Client; COUNT] {
    let clients = polling_until_next_test(rig).await;
    rig.simulation().1.forbid(Some("subscribe"));
    clients
}

/// The first clients of a rig. Each loses the message that tests its inbox.
async fn polling_until_next_test<const COUNT: usize>(rig: &Rig) -> [Client; COUNT] {
    let (server, mut clients) = (rig.simulation().1, Vec::new());
    let connect = async |number: usize| {
        server.lose_message(&format!("client {number}"));
        rig.client_with(|builder| builder.response_timeout(50 * MS)).await
    };
    for number in 1..=COUNT {
        clients.push(connect(number).await);
    }
    let polls = |client: &Client| client.reported(|event| matches!(event, Event::Polling { .. }));
    assert!(clients.iter().all(|client| polls(client) == 1));
    clients.try_into().unwrap()
}

/// How many checks these clients send in two seconds, once their pace has settled.
async fn checks(clients: &[Client]) -> u64 {
    let sent = || clients.iter().map(|client| client.session().statistics().checks).sum::<u64>();
    sleep(SECOND).await;
    let before = sent();
    sleep(2 * SECOND).await;
    sent() - before
}

#[test]
fn hand_over_takes_at_most_forty_milliseconds() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let [holder, next] = polling(rig).await.map(|client| client.lock());
        for (held, longest) in [(20, 10), (33, 13), (500, 43), (1234, 43), (4000, 43)] {
            let hold = holder.acquire().await;
            let waiting = waiter(&next);
            sleep(held * MS).await;
            hold.release().await;
            let released = Instant::now();
            let (hold, granted) = waiting.await.unwrap();
            assert!(granted - released <= longest * MS, "{:?} after {held} ms", granted - released);
            hold.release().await;
        }
    });
}

/// Only the first few waiters of a session are polled often. The others must not lose their places meanwhile.
#[test]
fn long_queue_keeps_its_order_and_moves_quickly() {
    simulated(&[Kind::Mutex], async |rig| {
        let clients = polling::<3>(rig).await;
        let locks = clients.each_ref().map(Client::lock);
        let hold = locks[0].acquire().await;
        let line = line_up(&locks.each_ref(), 60).await;
        let sent = checks(&clients).await;
        assert!(sent < 3 * 60, "{sent}");
        hold.release().await;
        let times = line.served_in_order().await;
        let each = (times[59] - times[0]) / 59;
        assert!(each < 10 * MS, "{each:?}");
    });
}

#[test]
fn session_polls_a_thousand_times_a_second_at_most() {
    simulated(&[Kind::Mutex], async |rig| {
        let [holder, client] = polling(rig).await;
        let (mut holds, mut waiters) = (Vec::new(), JoinSet::new());
        for name in (0..80).map(|number: u32| number.to_string()) {
            holds.push(holder.lock_with(&name, LockOptions::default()).acquire().await);
            let lock = client.lock_with(&name, LockOptions::default());
            waiters.spawn(async move {
                lock.acquire_within(60 * SECOND).await.unwrap().release().await
            });
        }
        let sent = checks(&[client]).await;
        assert!((1_800..=2_050).contains(&sent), "{sent}");
        drop(holds);
        waiters.join_all().await;
    });
}

#[test]
fn open_latch_is_noticed_within_forty_milliseconds() {
    simulated(&[Kind::Mutex], async |rig| {
        let [client] = polling(rig).await;
        let latch = Latch::new(client.session(), "latch").unwrap();
        client.run(latch.arm(1)).await.unwrap();
        let waiting = async {
            latch.wait_within(Duration::from_secs(60)).await.unwrap();
            Instant::now()
        };
        let counting = async {
            sleep(3100 * MS).await;
            latch.count_down().await.unwrap();
            Instant::now()
        };
        let (woken, opened) = client.run(Box::pin(async { tokio::join!(waiting, counting) })).await;
        assert!(woken - opened <= 43 * MS, "{:?}", woken - opened);
        rig.lose_data().await;
    });
}

/// The pause between two tests of the inbox doubles after each refusal.
#[test]
fn session_stops_polling_when_messages_arrive() {
    for (refused_for, noticed_in) in [(None, SECOND), (Some(2 * SECOND), 4 * SECOND)] {
        simulated(&[Kind::Mutex], async move |rig| {
            let clients = polling_until_next_test::<2>(rig).await;
            let hold = clients[0].lock().acquire().await;
            let line = line_up(&[&clients[1].lock()], 20).await;
            if let Some(span) = refused_for {
                rig.simulation().1.forbid(Some("subscribe"));
                sleep(span).await;
                rig.simulation().1.forbid(None);
            }
            sleep(noticed_in).await;
            assert!(checks(&clients).await <= 3);
            assert_eq!(clients[1].reported(|event| *event == Event::InboxUp), 1);
            hold.release().await;
            line.served_in_order().await;
            assert_eq!(clients[1].session().statistics().pushed_grants, 20);
        });
    }
}
