//! Many sessions share an overloaded limit, and each sees only a few of the requests.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_runtime::LockOptions;
use leasehold_runtime::engine::acquire_or_bypass_after;
use leasehold_semaphore::Semaphore;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use crate::client::spawn;

/// Five times as many requests come as the limit can serve, and the server has time for half of their calls.
#[test]
fn fleet_keeps_its_limit_in_use_with_fail_open() {
    simulated(&[Kind::OnePermit], async |rig| {
        let mut clients = Vec::new();
        for _ in 0..40 {
            clients.push(rig.client().await);
        }
        rig.simulation().1.set_cost(MS);
        let steady = Instant::now() + 2 * SECOND..Instant::now() + 4 * SECOND;
        let mut requests = Vec::new();
        for client in clients.iter().cycle().take(4000) {
            let options = LockOptions::default().max_wait(200 * MS);
            let limit = Semaphore::with_options(client.session(), "api", 10, options).unwrap();
            requests.push(spawn(client, async move {
                let permit =
                    acquire_or_bypass_after(&limit.many(1).unwrap(), Duration::ZERO).await.ok()?;
                let began = Instant::now();
                sleep(50 * MS).await;
                Some((began, permit.is_some()))
            }));
            sleep(MS).await;
        }
        let served = join_all(requests).await.into_iter().filter_map(Result::unwrap);
        let served: Vec<_> = served.filter(|(at, _)| steady.contains(at)).collect();
        assert!(served.iter().all(|(_, has_permit)| *has_permit));
        assert!(served.len() >= 320, "{} of at most 400", served.len());
    });
}
