//! The slow starts of a new session, and after a timeout, cost a healthy server nothing.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Client, Kind, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use crate::client::spawn;

/// Returns how long it takes until 500 tasks have a free lock each.
async fn time_of_a_burst(client: &Client) -> Duration {
    let began = Instant::now();
    let acquire = |number: u32| {
        let lock = client.lock_with(&number.to_string(), LockOptions::default());
        spawn(client, async move { lock.acquire_within(20 * SECOND).await.unwrap() })
    };
    let holds = join_all((0..500).map(acquire)).await;
    let took = began.elapsed();
    drop(holds);
    client.is_idle().await;
    took
}

#[test]
fn lazy_session_at_a_distant_server_is_as_fast_as_an_eager_one() {
    simulated(&[Kind::Mutex], async |rig| {
        rig.client().await.lock().acquire().await.release().await;
        rig.simulation().0.set_round_trip(300 * MS);
        let began = Instant::now();
        let client = rig.client().await;
        let eager = began.elapsed() + time_of_a_burst(&client).await;
        let lazy = time_of_a_burst(&rig.lazy_client(|it| it).await).await;
        assert!(lazy <= eager + 10 * MS, "{lazy:?} against {eager:?}");
        rig.simulation().0.set_round_trip(MS);
    });
}

#[test]
fn abandoned_first_request_slows_no_later_burst() {
    simulated(&[Kind::Mutex], async |rig| {
        rig.client().await.lock().acquire().await.release().await;
        rig.simulation().0.set_round_trip(20 * MS);
        let usual = time_of_a_burst(&rig.client().await).await;
        let client = rig.client().await;
        assert!(client.lock().acquire().now_or_never().is_none());
        sleep(5 * SECOND).await;
        let took = time_of_a_burst(&client).await;
        assert!(took <= usual + 10 * MS, "{took:?} against {usual:?}");
        rig.simulation().0.set_round_trip(MS);
    });
}

#[test]
fn timeouts_in_a_stall_slow_no_later_burst() {
    simulated(&[Kind::Mutex], async |rig| {
        rig.simulation().0.set_round_trip(20 * MS);
        let client = rig.client().await;
        time_of_a_burst(&client).await;
        let usual = time_of_a_burst(&client).await;
        rig.simulation().1.freeze(2500 * MS);
        let stalled = time_of_a_burst(&client).await;
        let after = time_of_a_burst(&client).await;
        assert!(
            stalled <= 3 * SECOND && after <= usual + 10 * MS,
            "{usual:?}, {stalled:?}, {after:?}"
        );
        rig.simulation().0.set_round_trip(MS);
    });
}
