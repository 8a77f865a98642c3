//! Runs the scenarios of `leasehold_tests::scenarios`, and those of `workloads`, under each profile.

use leasehold_tests::scenarios::Kind;

/// Each kind costs a server for every scenario and profile. `AllPermits` runs the same scripts as `OnePermit`.
fn distinct(kinds: &[Kind]) -> Vec<Kind> {
    kinds.iter().copied().filter(|kind| *kind != Kind::AllPermits).collect()
}

macro_rules! tests {
    ($module:ident { $($scenario:ident: $kinds:ident),+ $(,)? }) => {
        $(
            #[test]
            fn $scenario() {
                on_service(PROFILE, &super::distinct(Kind::$kinds), $module::$scenario);
            }
        )+
    };
}

/// For workloads that choose their kinds of lock themselves.
macro_rules! once {
    ($($workload:ident),+ $(,)?) => {$(
        #[test]
        fn $workload() {
            on_service(PROFILE, &[Kind::Mutex], workloads::$workload);
        }
    )+};
}

macro_rules! profiles {
    ($($module:ident: $profile:ident),+ $(,)?) => {$(
        mod $module {
            use leasehold_tests::each_scenario;
            use leasehold_tests::proxy::Profile;
            use leasehold_tests::scenarios::{Kind, holding, on_service, reentry, waiting};

            use crate::workloads;

            const PROFILE: Profile = Profile::$profile;

            each_scenario!(tests);
            tests! { workloads {
                busy_lock_serves_every_client: EXCLUSIVE,
                holds_of_many_names_are_renewed: ALL,
            } }

            once! {
                every_primitive_works,
                quorum_lock_recognises_its_server,
                server_is_described_truthfully,
            }
        }
    )+};
}

profiles! {
    enforced_slots: EnforcedSlots,
    sharded_messages: ShardedMessages,
    hidden_subscribers: HiddenSubscribers,
    no_pubsub: NoPubSub,
    resp2: Resp2,
    partitioning: Partitioning,
}
