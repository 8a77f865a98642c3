//! Planned maintenance of clusters and sentinels: nodes hand over, restart at new addresses, and are replaced.

mod addresses;
mod discovery;
mod failovers;
mod new_masters;

use leasehold_mutex::{AcquireError, Mutex, Session, SessionBuilder};
use leasehold_simulation::{Network, Process, simulate};
use leasehold_tests::scene::EventLog;

/// The second of three shards has this lock.
const LOCK: &str = "lock";
pub(crate) const SLOT: u16 = 8_718;

/// Runs a scenario with several seeds, because the order of lookups depends on timing.
pub(crate) fn play(scenario: impl AsyncFn(&Network) + Copy + Send + Sync + 'static) {
    for seed in 1..=3 {
        simulate(seed, move || async move {
            let network = Network::new(seed);
            Box::pin(Process::new("test", &network).run(scenario(&network))).await;
        });
    }
}

pub(crate) async fn open(builder: SessionBuilder) -> (Session, EventLog) {
    let events = EventLog::default();
    (events.record(builder).connect().await.unwrap(), events)
}

pub(crate) fn lock(session: &Session) -> Mutex {
    Mutex::new(session, LOCK).unwrap()
}

pub(crate) async fn use_lock(session: &Session) -> Result<(), AcquireError> {
    lock(session).acquire().await?.release().await.unwrap();
    Ok(())
}
