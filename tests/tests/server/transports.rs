//! Runs the scenarios of `leasehold_tests::scenarios` over an application's pool, and over its connection manager.
//!
//! Each kind of lock costs a server for every scenario, so the two share the kinds, except in `--soak`.

use leasehold_tests::is_soak;
use leasehold_tests::scenarios::Kind;

fn chosen(applicable: &[Kind], usual: &[Kind]) -> Vec<Kind> {
    let is_chosen = |kind: &Kind| is_soak() || usual.contains(kind);
    let kinds: Vec<_> = applicable.iter().copied().filter(is_chosen).collect();
    assert!(!kinds.is_empty(), "the test would run with no kind of lock");
    kinds
}

macro_rules! tests {
    ($module:ident { $($scenario:ident: $kinds:ident),+ $(,)? }) => {$(
        #[test]
        fn $scenario() {
            let kinds = super::chosen(Kind::$kinds, USUAL);
            on_redis_over(TRANSPORT, &kinds, scenarios::$module::$scenario);
        }
    )+};
}

macro_rules! transports {
    ($($module:ident: $transport:ident with $($kind:ident),+;)+) => {$(
        mod $module {
            use leasehold_tests::scenarios::{self, Kind, on_redis_over};
            use leasehold_tests::{Transport, each_scenario};

            const TRANSPORT: Transport = Transport::$transport;
            const USUAL: &[Kind] = &[$(Kind::$kind),+];

            each_scenario!(tests);
        }
    )+};
}

transports! {
    pool: Pool with Mutex, OnePermit;
    manager: Manager with FairLock, Read;
}
