//! Runs the scenarios of `leasehold_tests::scenarios`, and those of `workloads`, under each profile.
//!
//! Each kind of lock costs a server for every scenario, so only two profiles run the scenarios with all kinds. Two
//! others share the kinds for each remaining trait. The workloads run with all kinds under every profile.

use leasehold_tests::scenarios::Kind;

/// `AllPermits` runs the same scripts as `OnePermit`.
const EVERY_KIND: &[Kind] =
    &[Kind::Mutex, Kind::FairLock, Kind::Write, Kind::Read, Kind::OnePermit];
const MUTEX_AND_SEMAPHORE: &[Kind] = &[Kind::Mutex, Kind::OnePermit];
const FAIR_AND_RWLOCK: &[Kind] = &[Kind::FairLock, Kind::Write, Kind::Read];

fn in_both(applicable: &[Kind], chosen: &[Kind]) -> Vec<Kind> {
    let kinds: Vec<_> = applicable.iter().copied().filter(|kind| chosen.contains(kind)).collect();
    assert!(!kinds.is_empty(), "the test would run with no kind of lock");
    kinds
}

macro_rules! tests {
    ($module:ident $list:tt) => {
        tests! { CHOSEN, $module $list }
    };
    ($chosen:expr, $module:ident { $($scenario:ident: $kinds:ident),+ $(,)? }) => {
        $(
            #[test]
            fn $scenario() {
                run(&super::in_both(Kind::$kinds, $chosen), $module::$scenario);
            }
        )+
    };
}

/// For workloads that choose their kinds of lock themselves.
macro_rules! once {
    ($($workload:ident),+ $(,)?) => {$(
        #[test]
        fn $workload() {
            run(&[Kind::Mutex], workloads::$workload);
        }
    )+};
}

/// The module that calls this defines `run`, which runs a scenario, and `CHOSEN`.
macro_rules! all_tests {
    () => {
        use leasehold_tests::each_scenario;
        use leasehold_tests::scenarios::{Kind, holding, reentry, waiting};

        use crate::workloads;

        each_scenario!(tests);
        tests! { super::EVERY_KIND, workloads {
            busy_lock_serves_every_client: EXCLUSIVE,
            holds_of_many_names_are_renewed: ALL,
        } }

        once! {
            every_primitive_works,
            fast_paths_of_a_limit_answer_as_usual,
            holder_keeps_its_lock_through_a_restart,
            job_queue_works,
            quorum_lock_recognises_its_server,
            server_is_described_truthfully,
        }
    };
}

macro_rules! profiles {
    ($($module:ident: $profile:ident with $chosen:ident),+ $(,)?) => {$(
        mod $module {
            use leasehold_tests::proxy::Profile;
            use leasehold_tests::scenarios::{Rig, on_service};

            const CHOSEN: &[Kind] = super::$chosen;

            fn run(kinds: &[Kind], scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static) {
                on_service(Profile::$profile, kinds, scenario);
            }

            all_tests!();
        }
    )+};
}

profiles! {
    // Between them: messages and polling, both protocols, enforced slots, and scripts that see no subscribers.
    hidden_subscribers: HiddenSubscribers with EVERY_KIND,
    resp2: Resp2 with EVERY_KIND,
    // Scripts cannot publish.
    no_pubsub: NoPubSub with MUTEX_AND_SEMAPHORE,
    sharded_messages: ShardedMessages with FAIR_AND_RWLOCK,
    // Calls for several locks cannot travel together.
    enforced_slots: EnforcedSlots with MUTEX_AND_SEMAPHORE,
    partitioning: Partitioning with FAIR_AND_RWLOCK,
}

/// The same without an imitation. `scripts/servers` puts a real Kvrocks or HAProxy here.
mod real {
    use leasehold_tests::scenarios::on_redis as run;

    const CHOSEN: &[Kind] = super::EVERY_KIND;

    all_tests!();
}
