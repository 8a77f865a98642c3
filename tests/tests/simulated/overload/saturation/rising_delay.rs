//! The round trip to an idle server rises in two steps, as it would with a growing queue.

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{sleep, timeout};

/// Asks for free locks for 24 s, and returns the share that is served in each second. A wait leaves 400 ms to spare.
async fn shares_served(rig: &Rig, per_second: u32) -> Vec<f64> {
    let (client, network) = (rig.client().await, rig.simulation().0);
    client.lock().acquire().await.release().await;
    let delays = async {
        sleep(SECOND).await;
        network.set_round_trip(100 * MS);
        sleep(1200 * MS).await;
        network.set_round_trip(600 * MS);
    };
    let request = async |number: u32| {
        sleep(SECOND * number / per_second).await;
        let lock = client.lock_with(&number.to_string(), LockOptions::default());
        tokio::spawn(async move { lock.acquire_within(SECOND).await.is_ok() }).await.unwrap()
    };
    let requests: FuturesOrdered<_> = (0..24 * per_second).map(request).collect();
    let ((), served) = tokio::join!(delays, requests.collect::<Vec<_>>());
    network.set_round_trip(MS);
    client.is_idle().await;
    let share = |it: &[bool]| it.iter().filter(|it| **it).count() as f64 / it.len() as f64;
    served.chunks(per_second as usize).map(share).collect()
}

fn overall(shares: &[f64]) -> f64 {
    shares.iter().sum::<f64>() / shares.len() as f64
}

/// New work gives way until the cause is known. Those that time out meanwhile leave cancellations behind.
#[test]
fn giving_way_by_mistake_does_not_sustain_itself() {
    simulated(&[Kind::Mutex], async |rig| {
        let shares = shares_served(rig, 200).await;
        assert!(overall(&shares) >= 0.9 && overall(&shares[8..]) >= 1.0, "{shares:?}");
    });
}

/// The session can cancel about 100 grants a second there, so it must not get many more.
#[test]
fn cancellations_at_a_moved_server_have_a_bound() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        client.lock().acquire().await.release().await;
        let (network, server) = rig.simulation();
        network.set_round_trip(600 * MS);
        let mut calls = Vec::new();
        for second in 0..60 {
            calls.push(server.calls());
            for number in 0..300 {
                let lock = client.lock_with(&format!("{second}/{number}"), LockOptions::default());
                tokio::spawn(async move {
                    drop(timeout(400 * MS, lock.acquire_within(5 * SECOND)).await);
                });
                sleep(3 * MS).await;
            }
        }
        // Half of the calls are cancellations.
        assert!(calls[59] - calls[29] < 30 * 250, "{calls:?}");
        network.set_round_trip(MS);
        sleep(5 * SECOND).await;
        client.is_idle().await;
    });
}
