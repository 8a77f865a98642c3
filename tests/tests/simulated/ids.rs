//! Where ids come from. The simulation replaces the system's random numbers only on Linux.
#![cfg(target_os = "linux")]

use leasehold_runtime::LockOptions;
use leasehold_simulation::seed_this_thread;
use leasehold_tests::scenarios::{Kind, Rig, simulated};

/// The clones of a virtual machine have the same memory, and differ only in the random numbers that their kernels give
/// from then on. So nothing else may decide an id: neither a stock of bytes nor a counter.
#[test]
fn ids_depend_only_on_what_the_system_gives_now() {
    simulated(Kind::ALL, async |rig: &Rig| {
        let (client, mut seen) = (rig.client().await, Vec::new());
        for (name, seed) in [("a", 1), ("b", 2), ("c", 1)] {
            let lock = rig.kind().lock(client.session(), name, LockOptions::default());
            seed_this_thread(seed);
            let guard = client.run(lock.acquire()).await.unwrap();
            seen.push((guard.owner().clone(), guard.trace()));
            client.run(guard.release()).await.unwrap();
        }
        assert!(seen[0].0 != seen[1].0 && seen[0].1 != seen[1].1);
        assert_eq!(seen[0], seen[2]);
    });
}
