//! Redis stalls while requests with `max_waiters` keep arriving.

use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Kind, simulated};
use tokio::time::{Instant, sleep};

use super::plain::Lock;
use super::{Mode, offer, serve};
use crate::client::{MS, SECOND};

/// Of 300 requests during the stall, only those before the first overdue reply send a call and its cancellation.
#[test]
fn stall_leaves_few_calls_and_service_returns() {
    simulated(&[Kind::OnePermit], async |rig| {
        for (mode, most_calls) in [(Mode::FindsFullQueue, 70), (Mode::IsDropped, 230)] {
            let client = rig.client().await;
            let server = rig.simulation().1;
            let options = LockOptions::default().max_waiters(3).lease(SECOND);
            let lock = Lock::named(&client, "hot", options);
            let other = Lock::of(&client).acquire().await;
            let load = offer(&client, (1, 6 * SECOND), move |number| {
                let lock = lock.clone();
                async move { if number % 5 == 0 { serve(lock, mode).await.ok() } else { None } }
            });
            sleep(SECOND).await;
            let before = server.calls();
            let end = Instant::now() + 1500 * MS;
            rig.silence(&client, 1500 * MS);
            sleep(SECOND).await;
            other.release().await;
            assert!(end.elapsed() <= 10 * MS, "a release is not held back");
            sleep(20 * MS).await;
            let calls = server.calls() - before;
            assert!(calls <= most_calls, "{mode:?}: {calls} calls");

            let later = end + 2 * SECOND..end + 3 * SECOND;
            let served = load.await.unwrap().into_iter().flatten();
            let served = served.filter(|at| later.contains(at)).count();
            assert!(served >= 70, "{mode:?}: {served} of at most 100");
            client.is_idle().await;
        }
    });
}
