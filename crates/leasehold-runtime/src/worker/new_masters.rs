//! Lets a holder find a master that joins its cluster, in time for a grace there (I30).
//!
//! No call leads it there until it renews, and periodic lookups are too rare. So the session asks one master at which it has a hold
//! for the slot map.

use std::time::Duration;

use tokio::time::sleep;

use super::master::Master;
use crate::backend::{CLUSTER_SLOTS, count_masters};
use crate::clock::{now, sleep_until};

const INTERVAL: Duration = Duration::from_secs(2);

/// The cost of a map grows with its ranges, so a fragmented one is read less often. From 1,000 on, periodic lookups come sooner.
const INTERVAL_PER_RANGE: Duration = Duration::from_millis(10);

/// Runs until it is aborted, if the session has a grace in a cluster.
pub(super) async fn watch(master: Master<'_>) {
    let topology = &master.core.topology;
    while topology.is_cluster() && topology.shards.have_grace() {
        let ranges = u32::try_from(topology.count_ranges()).unwrap_or(u32::MAX);
        let interval = INTERVAL.max(INTERVAL_PER_RANGE * ranges);
        let due = topology.shards.surveyed.get().plus(interval);
        if !due.passed() {
            sleep_until(due).await;
        } else if !master.has_hold() {
            sleep(interval).await;
        } else {
            topology.shards.surveyed.set(now());
            if let Ok(map) = master.core.background.command(master.server, &CLUSTER_SLOTS).await
                && count_masters(&map, master.server) > topology.masters().len()
            {
                topology.doubt();
            }
        }
    }
}
