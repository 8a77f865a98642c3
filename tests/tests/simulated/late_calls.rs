//! Calls that are sent, arrive or end late change only what they were started for.

use leasehold_runtime::{LostReason, ReleaseError};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scene::is_loss;
use tokio::time::sleep;

use crate::client::{MS, play, stall_next_check};

/// I7: the server loses a hold, and a late check puts its id back into the queue. Leaving the queue is no release.
#[test]
fn release_from_the_queue_reports_the_loss() {
    for kind in Kind::EXCLUSIVE {
        play(*kind, async |rig| {
            let theirs = rig.lock().await;
            for is_dropped in [false, true] {
                let (ours, first) = (rig.lock().await, theirs.acquire().await);
                let waiting = waiter(&ours);
                stall_next_check(rig, ours.client()).await;
                first.release().await;
                let (lost, _) = waiting.await.unwrap();
                rig.lose_data().await;
                let other = theirs.acquire().await;
                rig.simulation().1.heal();
                queue_has(&theirs, 1).await;
                if is_dropped {
                    drop(lost);
                } else {
                    let released = lost.try_release().await;
                    let Err(ReleaseError::Lost(loss)) = released else { panic!("{released:?}") };
                    assert_eq!(loss.reason, LostReason::NotOwner);
                }
                sleep(20 * MS).await;
                assert_eq!(ours.client().reported(is_loss), 1);
                other.release().await;
            }
        });
    }
}
