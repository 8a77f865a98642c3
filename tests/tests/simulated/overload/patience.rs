//! Patient waiters share a lock and a session with a flood of requests that give up.

use futures_util::future::join_all;
use leasehold_tests::scenarios::{Lock, simulated};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{Mode, POOLED, WAIT, offer, serve};
use crate::client::spawn;

/// Beside dropped futures, the session has to see that the jobs wait longer. Otherwise their time limits show it.
#[test]
fn patient_waiters_keep_their_order_between_processes() {
    simulated(POOLED, async |rig| {
        for (mode, lead) in [(Mode::Waits, 10 * MS), (Mode::IsDropped, WAIT * 3 / 2)] {
            let flooded = rig.lock().await;
            let quiet = rig.lock().await;
            let hold = quiet.acquire().await;
            let requests = flooded.clone();
            let load =
                offer(flooded.client(), (1, 2 * SECOND), move |_| serve(requests.clone(), mode));
            sleep(5 * WAIT).await;
            let mut jobs = Vec::new();
            for lock in [&flooded, &quiet] {
                jobs.extend((0..20).map(|_| spawn(lock.client(), job(lock.clone()))));
                sleep(lead).await;
            }
            sleep(3 * WAIT).await;
            assert!(
                (40..=42).contains(&quiet.queue().await.length),
                "the flood stays in its process"
            );
            hold.release().await;
            let granted: Vec<_> = join_all(jobs).await.into_iter().map(Result::unwrap).collect();
            assert!(granted.is_sorted(), "{mode:?}");
            load.await.unwrap();
        }
    });
}

async fn job(lock: Lock) -> Instant {
    let hold = lock.acquire_within(HOUR).await.expect("it waits long enough");
    let granted = Instant::now();
    sleep(MS).await;
    hold.release().await;
    granted
}
