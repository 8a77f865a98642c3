//! The round trip to an idle server rises in two steps, as it would with a growing queue.

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use leasehold_runtime::{AcquireError, LockOptions};
use leasehold_tests::scenarios::{Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{sleep, timeout};

/// Asks for free locks for 24 s. A wait leaves 400 ms to spare.
async fn outcomes(rig: &Rig, per_second: u32) -> Vec<Result<(), AcquireError>> {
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
        tokio::spawn(async move { lock.acquire_within(SECOND).await.map(drop) }).await.unwrap()
    };
    let requests: FuturesOrdered<_> = (0..24 * per_second).map(request).collect();
    let ((), outcomes) = tokio::join!(delays, requests.collect::<Vec<_>>());
    network.set_round_trip(MS);
    client.is_idle().await;
    outcomes
}

/// The share that is served in each second.
async fn shares_served(rig: &Rig, per_second: u32) -> Vec<f64> {
    let served = Vec::from_iter(outcomes(rig, per_second).await.iter().map(Result::is_ok));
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

/// The timely replies to patient callers keep the window wide. Without a bound, the cancellations would go on for a whole lease.
#[test]
fn cancellations_beside_patient_callers_have_a_bound() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        client.lock().acquire().await.release().await;
        let (network, server) = rig.simulation();
        network.set_round_trip(600 * MS);
        for number in 1..=60_000 {
            let lock = client.lock_with(&number.to_string(), LockOptions::default());
            let patience = if number % 2 == 0 { 400 * MS } else { 100 * SECOND };
            tokio::spawn(async move {
                drop(timeout(patience, lock.acquire_within(5 * SECOND)).await);
            });
            sleep(MS).await;
        }
        sleep(18 * SECOND).await;
        let before = server.calls();
        client.is_idle().await;
        assert!(server.calls() - before < 10, "{}", server.calls() - before);
    });
}

/// A narrow window sends its calls together, so the server is silent for more than half of a wait.
#[test]
fn long_round_trip_is_no_outage() {
    simulated(&[Kind::Mutex], async |rig| {
        let outcomes = outcomes(rig, 400).await;
        let errors = Vec::from_iter(outcomes.iter().filter_map(|it| it.as_ref().err()));
        let outages = errors.iter().filter(|it| !matches!(it, AcquireError::TimedOut { .. }));
        assert_eq!((errors.is_empty(), outages.count()), (false, 0));
    });
}

#[test]
fn silence_is_an_outage_at_any_distance() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, (network, server)) = (rig.client().await, rig.simulation());
        for (round_trip, wait) in [(600 * MS, SECOND), (MS, 300 * MS)] {
            network.set_round_trip(round_trip);
            for _ in 0..3 {
                client.lock().acquire().await.release().await;
                sleep(SECOND).await;
            }
            server.freeze(3 * SECOND);
            let error = client.lock().acquire_within(wait).await.err();
            assert!(
                matches!(error, Some(AcquireError::Backend { .. })),
                "{round_trip:?}: {error:?}"
            );
            sleep(30 * SECOND).await;
        }
        client.is_idle().await;
    });
}
