//! The scenarios of all locks, with `passing`.

use leasehold_tests::scenarios::{holding, simulated_passing, waiting};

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
    holding::release_of_a_lost_lock_fails,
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
    waiting::wait_ends_in_time,
    waiting::client_waits_for_many_locks_at_once,
    waiting::silent_holders_follow_in_order_of_arrival,
    waiting::waiters_acquire_in_order_of_arrival,
    waiting::queue_shows_who_waits,
    waiting::full_queue_refuses_newcomers,
    waiting::hundred_tasks_take_turns,
}
