//! Operators reach every hold and every waiter, however many there are.

use std::collections::HashSet;

use futures_util::future::join_all;
use leasehold_runtime::{AcquireError, LockOptions, LostReason};
use leasehold_tests::scenarios::{Client, Hold, Kind, Lock, Rig, simulated};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::client::{play, spawn, stop_listening};

/// Queues jobs for the fair lock, labelled with their numbers.
async fn submit(client: &Client, count: usize) -> Vec<JoinHandle<Result<(), AcquireError>>> {
    let enqueue = |number: usize| {
        let options = LockOptions::default().label(number.to_string()).max_wait(HOUR);
        client.lock_with("jobs", options).fair().enqueue()
    };
    let mut jobs = Vec::new();
    for place in client.run(join_all((0..count).map(enqueue))).await {
        jobs.push(spawn(client, async { place.unwrap().acquire().await.map(drop) }));
    }
    jobs
}

async fn hold_jobs(rig: &Rig) -> (Lock, Hold) {
    let lock = rig.client().await.lock_with("jobs", LockOptions::default());
    let hold = lock.acquire().await;
    (lock, hold)
}

#[test]
fn cancel_reaches_every_waiter_without_delay() {
    play(Kind::FairLock, async |rig| {
        let (operator, hold) = hold_jobs(rig).await;
        let jobs = submit(&rig.client().await, 1_200).await;
        let start = Instant::now();
        let one = operator.fair().cancel(|waiter| waiter.label == "1100").await.unwrap();
        assert_eq!(one.iter().map(|waiter| waiter.position).collect::<Vec<_>>(), [1_100]);
        let rest = operator.fair().cancel(|_| true).await.unwrap();
        assert!(rest.iter().map(|waiter| waiter.position).eq(0..1_199));
        for job in jobs {
            assert!(matches!(job.await.unwrap(), Err(AcquireError::Cancelled { .. })));
        }
        assert!(start.elapsed() < SECOND);
        hold.release().await;
    });
}

/// A waiter that polls learns of its cancellation only from a mark, and a lock keeps those of 5,000 waiters.
#[test]
fn ten_thousand_cancelled_waiters_stay_cancelled() {
    play(Kind::FairLock, async |rig| {
        let (operator, hold) = hold_jobs(rig).await;
        let client = rig.client().await;
        for polls in [false, true] {
            if polls {
                stop_listening(rig, &client).await;
            }
            let jobs = submit(&client, 10_000).await;
            assert_eq!(operator.fair().cancel(|_| true).await.unwrap().len(), 10_000);
            sleep(3 * SECOND).await;
            assert_eq!(operator.queue().await.length, 0, "polls: {polls}");
            for job in jobs {
                assert!(matches!(job.await.unwrap(), Err(AcquireError::Cancelled { .. })));
            }
        }
        hold.release().await;
    });
}

/// Connects an operator whose calls take so long that renewals reorder the holds between them.
async fn distant_operator(rig: &Rig) -> Client {
    let operator = rig.client().await;
    operator.lock().is_locked().await;
    for connection in rig.connections(&operator) {
        rig.simulation().1.delay(connection, 150 * MS);
    }
    operator
}

#[test]
fn force_release_ends_renewed_holds_but_not_successors() {
    simulated(&[Kind::OnePermit], async |rig| {
        let pool = |client: &Client| {
            let options = LockOptions::default().lease(3 * SECOND).max_wait(HOUR);
            leasehold_semaphore::Semaphore::with_options(client.session(), "pool", 1_200, options)
        };
        let operator = distant_operator(rig).await;
        let client = rig.client().await;
        let semaphore = pool(&client).unwrap();
        let mut permits = Vec::new();
        for _ in 0..12 {
            permits.extend(client.run(join_all((0..100).map(|_| semaphore.acquire()))).await);
            sleep(80 * MS).await;
        }
        let successors: Vec<_> = (0..200).map(|_| spawn(&client, semaphore.acquire())).collect();

        let renewals = client.session().statistics().renewals;
        let ended = operator.run(pool(&operator).unwrap().force_release(|_| true)).await.unwrap();
        assert_eq!(ended.len(), 1_200);
        assert!(client.session().statistics().renewals > renewals);
        let traces: HashSet<_> = ended.iter().map(|holder| holder.trace).collect();
        for permit in permits.into_iter().map(Result::unwrap) {
            assert!(traces.contains(&permit.trace()));
            assert_eq!(permit.lost().await, LostReason::ForceReleased);
        }
        for successor in successors {
            client.run(successor.await.unwrap().unwrap().release()).await.unwrap();
        }
    });
}

/// Each hold is renewed between any two calls of the operator, so the cursor never reaches the end.
#[test]
fn listing_that_falls_behind_fails_and_ends_nothing() {
    play(Kind::OnePermit, async |rig| {
        let pool = |client: &Client| {
            let options = LockOptions::default().lease(300 * MS);
            leasehold_semaphore::Semaphore::with_options(client.session(), "pool", 600, options)
        };
        let operator = distant_operator(rig).await;
        let semaphore = pool(&rig.client().await).unwrap();
        let permits = join_all((0..600).map(|_| semaphore.acquire())).await;
        let error =
            operator.run(pool(&operator).unwrap().force_release(|_| true)).await.unwrap_err();
        assert!(error.to_string().contains("faster than they can be listed"), "{error}");
        for permit in permits {
            permit.unwrap().release().await.unwrap();
        }
    });
}
