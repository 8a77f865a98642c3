//! A session rides through the faults of a real network, and says how it is.

mod full;
mod handshakes;
mod health;
mod inbox;
mod names;
mod sentinels;
mod stampede;

use std::time::Duration;

use leasehold_mutex::{Session, SessionBuilder};
use leasehold_simulation::Server;
use leasehold_tests::units::MS;
use tokio::time::{Instant, sleep};

use crate::maintenance::{lock, open, play, use_lock};

fn builder() -> SessionBuilder {
    Session::builder("redis://server/").unwrap()
}

fn has_inbox(server: &Server) -> bool {
    server.connections().into_iter().any(|id| server.is_subscribed(id))
}

/// Waits for a condition, which has to hold after at most `limit`.
#[track_caller]
fn within(limit: Duration, holds: impl Fn() -> bool) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let began = Instant::now();
        while !holds() {
            assert!(began.elapsed() < limit, "{caller}: not within {limit:?}");
            sleep(10 * MS).await;
        }
    }
}
