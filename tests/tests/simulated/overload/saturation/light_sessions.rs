//! A large fleet in which each session makes only a few requests a second.

use std::sync::Arc;
use std::time::Duration;

use leasehold_tests::scenarios::{Kind, simulated};

use super::{Tally, fleet, mean, offer, request_lock};

/// The names could serve 160 requests a second, and the server about 65.
#[test]
fn sessions_with_few_requests_give_way() {
    simulated(&[Kind::Mutex, Kind::OnePermit], async |rig| {
        let (clients, tally) = (fleet(rig, 64).await, Arc::new(Tally::default()));
        let (server, mut random) = (rig.simulation().1, fastrand::Rng::with_seed(200));
        let connections = server.accepted();
        let request = |number: usize| request_lock(&clients[number % 64], 80, &mut random, &tally);
        let served = offer(200, 40, &tally, request).await;
        assert!(served.windows(5).all(|it| mean(it) >= 32.0), "{served:?}");
        assert_eq!(*tally.errors.lock().unwrap(), [""; 0]);
        assert!(server.accepted() - connections < 32, "{}", server.accepted() - connections);
        server.set_cost(Duration::ZERO);
        for client in &clients {
            client.is_idle().await;
        }
        rig.lose_data().await;
    });
}
