//! Many names get a quarter more requests than they can serve. The server has room for the acquires and releases, but not for
//! a check of every waiter in every second.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use leasehold_runtime::{Event, LockOptions};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep, sleep_until};

const NAMES: u32 = 120;
const SESSIONS: usize = 8;

/// Requests per second, with work of 500 ms on average.
const CAPACITY: u32 = 2 * NAMES;

/// Offers `per_second` requests, and returns the share of the capacity that is granted in each second.
async fn offer(clients: &[Client], per_second: u32, seconds: u32) -> Vec<f64> {
    let (granted, mut shares) = (Arc::new(AtomicU32::new(0)), Vec::new());
    let mut random = fastrand::Rng::with_seed(per_second.into());
    for _ in 0..seconds {
        let start = Instant::now();
        for (number, client) in (1..=per_second).zip(clients.iter().cycle()) {
            let name = random.u32(..NAMES).to_string();
            let lock = client.lock_with(&name, LockOptions::default());
            let (work, granted) = (Duration::from_millis(random.u64(250..=750)), granted.clone());
            tokio::spawn(async move {
                if let Ok(_hold) = lock.acquire_within(5 * SECOND).await {
                    granted.fetch_add(1, Ordering::Relaxed);
                    sleep(work).await;
                }
            });
            sleep_until(start + SECOND * number / per_second).await;
        }
        shares.push(f64::from(granted.swap(0, Ordering::Relaxed)) / f64::from(CAPACITY));
    }
    shares
}

fn mean(shares: &[f64]) -> f64 {
    shares.iter().sum::<f64>() / shares.len() as f64
}

async fn serves_and_recovers(rig: &Rig, seconds: u32) {
    let mut clients = Vec::new();
    for _ in 0..SESSIONS {
        clients.push(rig.client().await);
    }
    rig.simulation().1.set_cost(MS);
    let shares = offer(&clients, CAPACITY * 5 / 4, seconds).await;
    let steady = &shares[4..];
    assert!(mean(steady) >= 0.8, "{:.2} from {shares:.2?}", mean(steady));
    assert!(steady.iter().all(|share| *share >= 0.5), "{shares:.2?}");

    let calm = offer(&clients, CAPACITY / 2, 10).await;
    assert!(mean(&calm[7..]) >= 0.45, "{calm:.2?}");
    for client in &clients {
        client.is_idle().await;
        assert_eq!(client.reported(|event| matches!(event, Event::Lost { .. })), 0);
    }
}

#[test]
fn busy_names_do_not_collapse() {
    simulated(&[Kind::Mutex], async |rig| serves_and_recovers(rig, 25).await);
}

#[test]
fn busy_names_of_each_kind_last_a_minute() {
    let kinds = [Kind::Mutex, Kind::FairLock, Kind::Write, Kind::OnePermit];
    simulated(&kinds, async |rig| serves_and_recovers(rig, 60).await);
}
