//! Options that differ from request to request keep the protection.

use leasehold_mutex::Mutex;
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::sleep;

use super::{WAIT, WORK, offer};

#[test]
fn waiters_with_different_deadlines_share_places() {
    simulated(&[Kind::Mutex], async |rig| {
        let holder = rig.lock().await;
        let _hold = holder.acquire().await;
        let client = rig.client().await;
        let session = client.session().clone();
        let load = offer(&client, (1, SECOND / 2), move |number| {
            let options = LockOptions::default().max_wait(WAIT + MS * number / 100);
            Mutex::with_options(&session, "lock", options).unwrap().acquire()
        });
        sleep(4 * WAIT).await;
        assert!((1..=2).contains(&holder.queue().await.length), "one place, and one that leaves");
        assert!(load.await.unwrap().iter().all(Result::is_err));
    });
}

#[test]
fn labelled_waiters_share_refusals_and_keep_their_labels() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let session = client.session().clone();
        let load = offer(&client, (8, SECOND / 2), move |number| {
            let label = format!("request {number}");
            let options = LockOptions::default().max_wait(WAIT).max_waiters(3).label(&label);
            let mutex = Mutex::with_options(&session, "lock", options).unwrap();
            async move {
                let guard = mutex.acquire().await.ok()?;
                assert_eq!(mutex.holders().await.unwrap()[0].label, label);
                sleep(WORK).await;
                guard.release().await.ok()
            }
        });
        let served = load.await.unwrap().into_iter().flatten().count();
        let calls = rig.simulation().1.calls();
        assert!(served >= 33 && calls < 1200, "{served} of 4,000 served with {calls} calls");
    });
}
