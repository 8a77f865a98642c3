//! Redis stalls while requests with `max_waiters` keep arriving.

use leasehold_runtime::LockOptions;
use leasehold_semaphore::Semaphore;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

use super::{Mode, offer, serve};

/// Of 300 requests during the stall, only those before the first timeout send a call and its cancellation.
#[test]
fn stall_leaves_few_calls_and_service_returns() {
    simulated(&[Kind::OnePermit], async |rig| {
        for (mode, most_calls) in [(Mode::FindsFullQueue, 85), (Mode::IsDropped, 230)] {
            let client = rig.client().await;
            let server = rig.simulation().1;
            let options = LockOptions::default().max_waiters(3);
            let lock = client.lock_with("hot", options);
            let other = client.lock().acquire().await;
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

/// Every other caller hangs up before its reply, so the acquires coalesce.
#[test]
fn steady_latency_is_no_stall() {
    simulated(&[Kind::OnePermit], async |rig| {
        let client = rig.client().await;
        let options = LockOptions::default().max_waiters(3);
        let limit = Semaphore::with_options(client.session(), "roomy", 9999, options).unwrap();
        client.run(async { limit.acquire().await.unwrap().release().await.unwrap() }).await;
        rig.simulation().0.set_round_trip(600 * MS);
        let load = offer(&client, (1, 6 * SECOND), move |number| {
            let patience = if number % 40 == 0 { 100 * MS } else { 5 * SECOND };
            let acquire = limit.acquire();
            async move {
                number % 20 == 0 && timeout(patience, acquire).await.is_ok_and(|it| it.is_ok())
            }
        });
        assert_eq!(load.await.unwrap().into_iter().filter(|is_served| *is_served).count(), 150);
        rig.simulation().0.set_round_trip(MS);
        sleep(2 * MINUTE).await;
    });
}

/// After the stall, each call is for the oldest waiter, which gives up before the reply.
#[test]
fn backoff_ends_although_its_waiters_give_up() {
    simulated(&[Kind::OnePermit], async |rig| {
        for round_trip in [10 * MS, 40 * MS] {
            for (max_wait, patience) in [(200 * MS, MINUTE), (MINUTE, 200 * MS)] {
                let client = rig.client().await;
                let options = LockOptions::default().max_waiters(50).max_wait(max_wait);
                let limit = Semaphore::with_options(client.session(), "a", 999, options).unwrap();
                rig.simulation().0.set_round_trip(round_trip);
                let load = offer(&client, (1, 5 * SECOND), move |number| {
                    let acquire = limit.acquire();
                    async move {
                        number % 5 == 0
                            && timeout(patience, acquire).await.is_ok_and(|it| it.is_ok())
                    }
                });
                sleep(SECOND).await;
                rig.silence(&client, SECOND);
                let served = load.await.unwrap()[4000..].iter().filter(|it| **it).count();
                assert_eq!(served, 200, "in the last second, with {round_trip:?} and {max_wait:?}");
                sleep(2 * MINUTE).await;
            }
        }
    });
}

/// The latency jumps and the limit is often full, as at a saturated server. But the requests fit, so they must be served.
#[test]
fn contended_limit_recovers_on_a_distant_noisy_network() {
    simulated(&[Kind::OnePermit], async |rig| {
        let client = rig.client().await;
        let (network, _) = rig.simulation();
        let options = LockOptions::default().max_waiters(50).max_wait(300 * MS);
        let limit = Semaphore::with_options(client.session(), "a", 4, options).unwrap();
        network.set_round_trip(50 * MS);
        network.slow_down(500, 20 * MS);
        // Bursts of six requests, so that two of them have to queue.
        let load = offer(&client, (1, 8 * SECOND), move |number| {
            let acquire = limit.acquire();
            async move { number % 250 < 6 && acquire.await.is_ok() }
        });
        sleep(SECOND).await;
        rig.silence(&client, 2 * SECOND);
        let served = load.await.unwrap()[5000..].iter().filter(|it| **it).count();
        assert_eq!(served, 72, "in the last three seconds");
        sleep(2 * MINUTE).await;
    });
}
