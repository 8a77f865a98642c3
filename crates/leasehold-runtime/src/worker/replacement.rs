//! Follows a cluster that was rebuilt from new nodes.
//!
//! A session refuses nodes that share no id with its cluster (see `backend/roster.rs`), so it would never find a cluster
//! that replaces its own. After each sign of trouble, this task therefore waits until a known master runs a script. If
//! none does for ten seconds, it accepts another cluster, but only from an address that the user has named.
//!
//! Only scripts count, because a leftover node answers lookups forever. An idle session runs none, so the task probes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::probe::empty_probe;
use crate::backend::Address;
use crate::clock::{Moment, now};
use crate::event::Event;
use crate::handle::Core;

/// A cluster that has run no script for this long may be replaced.
const MIN_OUTAGE: Duration = Duration::from_secs(10);

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is aborted.
pub(super) async fn serve(core: Arc<Core>) {
    loop {
        core.topology.trouble.notified().await;
        let began = now();
        while !is_in_service(&core, began).await {
            if began.plus(MIN_OUTAGE).passed()
                && let Some(seed) =
                    core.background.find_new_cluster(|| !has_served(&core, began)).await
            {
                // Open connections may lead to former nodes whose addresses the new ones have.
                core.commands.disconnect_all();
                core.background.disconnect_all();
                core.resynchronize(); // Holders learn at once whether the new cluster has their holds.
                core.events.emit(&Event::ClusterReplaced { seed: seed.to_string() });
                break;
            }
        }
    }
}

/// Sleeps for one interval, and returns whether a master has run a script after `since`. Probes the masters if needed.
async fn is_in_service(core: &Core, since: Moment) -> bool {
    tokio::time::sleep(PROBE_INTERVAL).await;
    if !has_served(core, since) {
        join_all(core.topology.masters().iter().map(|master| probe(core, master))).await;
    }
    has_served(core, since)
}

fn has_served(core: &Core, since: Moment) -> bool {
    let masters = core.topology.masters();
    masters.iter().any(|master| core.topology.health(master).has_served_since(since))
}

async fn probe(core: &Core, master: &Address) {
    if let Some(call) = empty_probe(core, master) {
        drop(core.background.call(&call, core.settings.timeouts.response).await);
    }
}
