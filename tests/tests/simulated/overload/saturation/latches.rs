//! The calls of latches at a saturated server.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{join, join_all};
use leasehold_latch::{Latch, LatchError};
use leasehold_runtime::BackendErrorKind;
use leasehold_tests::scenarios::{Client, Kind, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{Tally, fleet, mean, offer, serves_and_recovers};
use crate::client::spawn;

/// Each request arms a latch and waits for it. Another session counts it down half a second later. Each rate has its own names.
pub(super) async fn offer_latches(
    clients: &[Client],
    tally: &Arc<Tally>,
    rate: u32,
    seconds: u32,
) -> Vec<u32> {
    let request = |number: usize| {
        let name = format!("{rate}/{number}");
        let [waiter, worker] = [number, number + 1].map(|it| &clients[it % clients.len()]);
        let [awaited, counted] =
            [waiter, worker].map(|it| Latch::new(it.session(), &name).unwrap());
        let (armed, is_armed) = tokio::sync::oneshot::channel();
        let counts = tally.clone();
        spawn(worker, async move {
            if is_armed.await.is_ok() {
                sleep(500 * MS).await;
                counted.count_down().await.map(drop).unwrap_or_else(|error| counts.note(error));
            }
        });
        let tally = tally.clone();
        spawn(waiter, async move {
            match awaited.arm(1).await {
                Ok(_) => {
                    armed.send(()).unwrap();
                    tally.served.fetch_add(awaited.wait().await.is_ok().into(), Relaxed);
                }
                Err(LatchError::Backend { source, .. })
                    if source.to_string().contains("overloaded") => {}
                Err(error) => tally.note(error),
            }
        });
    };
    offer(rate, seconds, tally, request).await
}

#[test]
fn saturated_server_keeps_opening_latches() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 4).await, Arc::new(Tally::default()));
        serves_and_recovers(50, 30, async |rate, seconds| {
            offer_latches(&clients, &tally, rate, seconds).await
        })
        .await;
        assert_eq!(*tally.errors.lock().unwrap(), [""; 0]);
        sleep(5 * SECOND).await;
        rig.lose_data().await;
    });
}

/// The server needs five response timeouts for them.
#[test]
fn each_count_of_a_burst_gets_its_result() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let latch = Latch::new(client.session(), "batch").unwrap();
        client.run(latch.arm(10_000)).await.unwrap();
        rig.simulation().1.set_cost(MS);
        let counts = client.run(join_all((0..10_000).map(|_| latch.count_down()))).await;
        let mut left = Vec::from_iter(counts.into_iter().map(Result::unwrap));
        left.sort_unstable();
        assert!(left.into_iter().eq(0..10_000));
        rig.lose_data().await;
    });
}

#[test]
fn arm_gives_up_unsent_at_a_saturated_server() {
    simulated(&[Kind::Mutex], async |rig| {
        let clients = fleet(rig, 1).await;
        let latches = (0..5_000).map(|it| Latch::new(clients[0].session(), it.to_string()));
        let latches = Vec::from_iter(latches.map(Result::unwrap));
        let arm = async |(number, latch): (u32, &Latch)| {
            sleep(MS * number).await;
            latch.arm(1).await.err()
        };
        let errors = clients[0].run(join_all((0..).zip(&latches).map(arm))).await;
        rig.simulation().1.set_cost(Duration::ZERO);
        assert!(errors.iter().flatten().count() >= 1_000);
        for (latch, error) in latches.iter().zip(errors) {
            let Some(error) = error else { continue };
            let LatchError::Backend { source, .. } = error else { panic!("{error}") };
            assert_eq!(source.kind(), BackendErrorKind::Overloaded);
            assert!(matches!(clients[0].run(latch.arm(2)).await, Ok(true)), "it was not armed");
        }
        rig.lose_data().await;
    });
}

#[test]
fn burst_of_arms_at_a_distant_server_takes_few_round_trips() {
    simulated(&[Kind::Mutex], async |rig| {
        rig.simulation().0.set_round_trip(200 * MS);
        let client = rig.client().await;
        let latches = (0..10_000).map(|it| Latch::new(client.session(), it.to_string()));
        let latches = Vec::from_iter(latches.map(Result::unwrap));
        client.run(latches[0].arm(1)).await.unwrap();
        let began = Instant::now();
        let armed = client.run(join_all(latches.iter().map(|it| it.arm(1)))).await;
        assert!(armed.iter().all(Result::is_ok));
        assert!(began.elapsed() < 4 * 200 * MS, "{:?}", began.elapsed());
        rig.simulation().0.set_round_trip(MS);
        rig.lose_data().await;
    });
}

#[test]
fn queued_counts_fail_unsent_in_an_outage() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let latch = Latch::new(client.session(), "batch").unwrap();
        client.run(latch.arm(10_000)).await.unwrap();
        rig.simulation().1.freeze(10 * SECOND);
        let began = Instant::now();
        let counts = client.run(join_all((0..3_000).map(|_| latch.count_down()))).await;
        assert!(began.elapsed() < 5 * SECOND, "{:?}", began.elapsed());
        let unsent =
            counts.iter().filter(|it| matches!(it, Err(LatchError::Backend { .. }))).count() as u64;
        sleep(10 * SECOND).await;
        assert!(unsent >= 1_000, "{unsent}");
        assert!(client.run(latch.count_down()).await.unwrap() >= 7_000 + unsent - 1);
        rig.lose_data().await;
    });
}

/// The latches that are already armed then need more than a response timeout.
#[test]
fn server_that_slows_down_leaves_no_outcome_unknown() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 64).await, Arc::new(Tally::default()));
        rig.simulation().1.set_cost(MS / 8);
        offer_latches(&clients, &tally, 1_500, 3).await;
        rig.simulation().1.set_cost(MS);
        let served = offer_latches(&clients, &tally, 1_501, 20).await;
        assert!(mean(&served) >= 150.0, "{served:?}");
        assert_eq!(*tally.errors.lock().unwrap(), [""; 0]);
        rig.simulation().1.set_cost(Duration::ZERO);
        sleep(15 * SECOND).await;
        rig.lose_data().await;
    });
}

/// Otherwise the polls of other latches would go on giving way until the inbox's heartbeat.
#[test]
fn poll_that_finds_a_latch_open_exposes_a_dead_inbox() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        let latch = Latch::new(client.session(), "batch").unwrap();
        let inbox = || server.connections().into_iter().rfind(|id| server.is_subscribed(*id));
        let first = inbox();
        for is_dead in [false, true] {
            client.run(latch.arm(1)).await.unwrap();
            let count = async {
                sleep(500 * MS).await;
                first.filter(|_| is_dead).inspect(|id| server.silence(*id, 10 * SECOND));
                latch.count_down().await
            };
            let (waited, counted) = client.run(join(latch.wait(), count)).await;
            assert!(waited.is_ok() && counted.is_ok());
            sleep(4 * SECOND).await;
            assert_eq!(inbox() != first, is_dead);
            client.run(latch.reset()).await.unwrap();
        }
        sleep(10 * SECOND).await;
        rig.lose_data().await;
    });
}
