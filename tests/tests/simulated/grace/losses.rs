//! A reclaim never hides a loss.

use leasehold_mutex::{ReleaseError, SessionBuilder};

use super::*;

fn cut_off(rig: &Rig, lock: &Lock, span: Duration) {
    rig.simulation().1.silence_process(lock.client().process().name(), span);
}

#[test]
fn holder_that_misses_the_grace_is_lost_at_once() {
    simulated(Kind::ALL, async |rig| {
        let (lock, _other) = (rig.lock().await, rig.client().await);
        let hold = lock.acquire().await;
        cut_off(rig, &lock, 5 * SECOND);
        crash(rig, Duration::ZERO);
        sleep(6 * SECOND).await;
        assert!(!hold.is_held());
    });
}

#[test]
fn holder_that_has_missed_a_master_is_lost_at_the_next() {
    simulated(Kind::ALL, async |rig| {
        let (lock, rival) = (rig.lock().await, rival(rig).await);
        for rival_is_late in [false, true] {
            let hold = lock.acquire().await;
            cut_off(rig, &lock, 7 * SECOND);
            crash(rig, Duration::ZERO);
            rival.acquire_within(MINUTE).await.unwrap().release().await;
            sleep(3 * SECOND).await;
            if rival_is_late {
                cut_off(rig, &rival, 10 * SECOND);
            }
            crash(rig, Duration::ZERO);
            sleep(if rival_is_late { 13 * SECOND } else { GRACE }).await;
            assert!(
                matches!(hold.try_release().await, Err(ReleaseError::Lost(_))),
                "{rival_is_late}"
            );
            sleep(MINUTE).await;
        }
    });
}

#[test]
fn holder_yields_to_a_session_without_a_grace() {
    simulated(Kind::ALL, async |rig| {
        let (lock, careless) =
            (rig.lock().await, rig.client_with(SessionBuilder::accept_data_loss).await);
        let hold = lock.acquire().await;
        sleep(SECOND).await;
        cut_off(rig, &lock, SECOND);
        crash(rig, Duration::ZERO);
        let taken = careless.rival().acquire_within(100 * MS).await.unwrap();
        sleep(GRACE).await;
        assert_eq!((hold.is_held(), taken.is_held(), graces(&careless)), (false, true, 0));
        taken.release().await;
    });
}

#[test]
fn adoption_stands_whichever_holder_returns_first() {
    simulated(Kind::ALL, async |rig| {
        let (lock, heir) = (rig.lock().await, rig.lock().await);
        for (former_away, heir_away) in [(2, 3), (3, 2)] {
            let former = lock.acquire().await;
            sleep(100 * MS).await;
            cut_off(rig, &lock, former_away * SECOND);
            let present = heir.adopt(former.owner()).await.unwrap();
            cut_off(rig, &heir, heir_away * SECOND);
            crash(rig, Duration::ZERO);
            sleep(10 * SECOND).await;
            assert_eq!((former.is_held(), present.is_held()), (false, true), "{former_away}");
            present.release().await;
        }
    });
}
