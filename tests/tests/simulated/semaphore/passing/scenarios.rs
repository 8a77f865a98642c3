//! The scenarios of all locks, with `passing`. The four that don't apply have counterparts here, which check what
//! `Semaphore::passing` says about the difference.

use leasehold_semaphore::{AcquireError, Event};
use leasehold_tests::scenarios::{holding, simulated_passing, waiting};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use super::TURN;

macro_rules! tests {
    ($($module:ident::$scenario:ident),+ $(,)?) => {$(
        #[test]
        fn $scenario() {
            simulated_passing(TURN, $module::$scenario);
        }
    )+};
}

tests! {
    holding::lock_is_held_until_its_release,
    holding::remaining_time_is_the_lease,
    holding::release_after_the_lease_fails,
    holding::watchdog_renews_until_the_shutdown,
    holding::force_release_frees_the_lock,
    holding::lost_data_ends_only_the_present_hold,
    holding::stopped_server_is_an_error_in_time,
    holding::dropped_try_leaves_nothing_behind,
    waiting::waiter_acquires_when_the_lease_ends,
    waiting::waiter_acquires_after_the_release,
    waiting::interrupted_wait_keeps_its_place,
    waiting::tries_never_queue,
    waiting::client_waits_for_many_locks_at_once,
    waiting::silent_holders_follow_in_order_of_arrival,
    waiting::full_queue_refuses_newcomers,
    waiting::hundred_tasks_take_turns,
}

#[test]
fn release_of_a_lost_permit_succeeds_during_its_turn() {
    simulated_passing(TURN, async |rig| {
        let (lock, other) = (rig.lock().await, rig.lock().await);
        let stale = lock.acquire().await;
        rig.lose_data().await;
        let next = other.acquire().await;
        stale.release().await;
        assert_eq!(lock.holders().await[0].trace.to_string(), next.trace());
        sleep(SECOND).await;
        assert_eq!(lock.client().reported(|event| matches!(event, Event::Lost { .. })), 1);
        next.release().await;
    });
}

#[test]
fn timeout_has_no_position_and_leaves_a_place_for_a_while() {
    simulated_passing(TURN, async |rig| {
        let (holder, lock) = (rig.lock().await, rig.lock().await);
        let hold = holder.acquire().await;
        let start = Instant::now();
        let error = lock.acquire_within(200 * MS).await.expect_err("it is held");
        assert!(start.elapsed() < 200 * MS + rig.slack());
        let AcquireError::TimedOut { position: None, holder: Some(found), .. } = error else {
            panic!("{error:?}")
        };
        assert_eq!(found.trace.to_string(), hold.trace());
        sleep(2 * SECOND).await;
        assert!(lock.waiters().await.is_empty());
        hold.release().await;
    });
}

/// The second process has one place, so its later request overtakes that of the third.
#[test]
fn order_of_arrival_holds_only_within_a_process() {
    simulated_passing(TURN, async |rig| {
        let locks = [rig.lock().await, rig.lock().await, rig.lock().await];
        let hold = locks[0].acquire().await;
        let mut waiters = tokio::task::JoinSet::new();
        for (number, lock) in [1, 2, 1].map(|it| locks[it].clone()).into_iter().enumerate() {
            waiters.spawn(async move {
                let hold = lock.acquire().await;
                let granted = Instant::now();
                sleep(MS).await;
                hold.release().await;
                (granted, number)
            });
            sleep(10 * MS).await;
        }
        assert_eq!(locks[0].queue().await.length, 2);
        hold.release().await;
        let mut served = waiters.join_all().await;
        served.sort();
        assert_eq!(Vec::from_iter(served.iter().map(|it| it.1)), [0, 2, 1]);
    });
}
