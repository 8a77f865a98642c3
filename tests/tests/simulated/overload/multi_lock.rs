//! The single call of a multi-lock waits for its turn like any other.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_multi_lock::MultiLock;
use leasehold_mutex::Mutex;
use leasehold_tests::scenarios::{Client, Kind, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{WAIT, offer};
use crate::client::background_connection;

fn mutex(client: &Client, name: &str) -> Mutex {
    Mutex::new(client.session(), name).unwrap()
}

fn order(client: &Client, number: u32) -> MultiLock {
    MultiLock::all((0..5).map(|item| mutex(client, &format!("{number}:{item}"))))
}

#[test]
fn burst_of_multi_locks_takes_one_round_trip() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        drop(client.run(order(&client, 999).acquire()).await.unwrap());
        rig.connections(&client).into_iter().for_each(|id| rig.simulation().1.delay(id, 50 * MS));
        let acquires = (0..200).map(async |it| order(&client, it).acquire_within(150 * MS).await);
        assert!(client.run(join_all(acquires)).await.iter().all(Result::is_ok));
        client.is_idle().await;
    });
}

#[test]
fn dropped_multi_locks_leave_no_member_behind() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        for pause in 0..3 {
            let acquires = (0..200).map(async |it| order(&client, it).try_acquire().await);
            let mut all = Box::pin(client.run(join_all(acquires)));
            assert!(all.as_mut().now_or_never().is_none());
            sleep(pause * MS).await;
            drop(all);
            client.is_idle().await;
            assert!(client.run(order(&client, 199).try_acquire()).await.unwrap().is_some());
            client.is_idle().await;
        }
    });
}

#[test]
fn overloaded_member_spares_the_single_call() {
    simulated(&[Kind::Mutex], async |rig| {
        let _hold = rig.lock().await.acquire().await;
        let client = rig.client().await;
        let both = MultiLock::of(&mutex(&client, "lock")).and(&mutex(&client, "other"));
        let load = offer(&client, (1, SECOND), move |_| {
            let both = both.clone();
            async move { both.acquire_within(WAIT).await.is_ok() }
        });
        sleep(SECOND / 2).await;
        let before = rig.simulation().1.calls();
        assert!(!load.await.unwrap().contains(&true));
        let calls = rig.simulation().1.calls() - before;
        assert!(calls < 50, "{calls} calls for 500 requests");
    });
}

/// The process is frozen until long after the wait. Its call then finds a member busy, which is released at once. The
/// reply takes most of its 250 ms, and the members still have their 200 ms.
#[test]
fn late_reply_leaves_the_members_their_time() {
    for (delay, is_in_time, least) in [(40 * MS, true, 400 * MS), (70 * MS, false, 440 * MS)] {
        simulated(&[Kind::Mutex], async move |rig| {
            let (client, server) = (rig.client().await, rig.simulation().1);
            let both = MultiLock::of(&mutex(&client, "lock")).and(&mutex(&client, "other"));
            client.run(both.acquire()).await.unwrap().release().await.unwrap();
            let hold = rig.lock().await.acquire().await;
            rig.connections(&client).into_iter().for_each(|id| server.delay(id, delay));
            server.freeze(1_240 * MS - delay);
            let thawed = Instant::now() + SECOND;
            // These fill the fast path, so the last call goes through the local queue.
            let others = (0..128).map(async |it| order(&client, it).acquire().await.map(drop));
            let last = async { (both.acquire_within(WAIT).await.is_ok(), thawed.elapsed()) };
            let freeze = async {
                sleep(MS).await;
                client.process().freeze();
                sleep(SECOND - MS).await;
                client.process().thaw();
                sleep(241 * MS - delay).await;
                hold.release().await;
            };
            let acquires = client.run(async { tokio::join!(biased; join_all(others), last).1 });
            let ((is_acquired, took), ()) = tokio::join!(acquires, freeze);
            assert_eq!(is_acquired, is_in_time);
            assert!((least..least + 5 * MS).contains(&took), "{took:?}");
        });
    }
}

/// Members of two sessions are acquired one by one. A release in the background would come too late.
#[test]
fn failed_try_has_released_its_first_members() {
    simulated(&[Kind::Mutex], async |rig| {
        let first = rig.client_with(|builder| builder.named("a")).await;
        let second = rig.client_with(|builder| builder.named("b")).await;
        let _hold = second.lock().acquire().await;
        rig.simulation().1.delay(background_connection(rig, &first), 50 * MS);
        let free = first.lock_with("free", Default::default());
        let both = MultiLock::of(&mutex(&first, "free")).and(&mutex(&second, "lock"));
        assert!(first.run(both.try_acquire()).await.unwrap().is_none());
        free.try_acquire().await.unwrap().expect("it is free").release().await;
        assert!(first.run(both.acquire_within(Duration::ZERO)).await.is_err());
        free.try_acquire().await.unwrap().expect("it is free").release().await;
    });
}
