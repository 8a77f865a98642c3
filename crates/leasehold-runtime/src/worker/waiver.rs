//! Waives the grace after a planned failover (I30).
//!
//! A former master that follows the new one without a full resynchronization has no write that the new one lacks. Both then
//! show the same `master_replid2`. It has to be the same process as before, because a restart may have cost it writes.
//!
//! The new master may have restarted too. If it has loaded a snapshot from its time as a replica, its `master_replid2` is unchanged,
//! and the former master may not have noticed yet. But every restart changes `master_replid`, so both have to agree on that too.

use std::time::Duration;

use tokio::time::sleep;

use super::master::Master;
use crate::backend::{Arrival, Info, REPLICATION};

/// The former master needs a moment to attach.
const PAUSES_MS: [u64; 5] = [0, 20, 80, 200, 700];

pub(super) async fn seek(master: Master<'_>, arrival: &Arrival) {
    let Master { core, server, incarnation } = master;
    let (former_id, latest) = (String::from_utf8_lossy(&arrival.anchor.id), incarnation.latest());
    let id = String::from_utf8_lossy(&latest.id);
    let (Some((run, _)), Some((_, history))) = (former_id.split_once(' '), id.split_once(' '))
    else {
        return;
    };
    if arrival.anchor.server == *server || latest.left_ms == 0 || !history.contains(|it| it != '0')
    {
        return;
    }
    let Ok(reply) = core.background.command(server, &REPLICATION).await else { return };
    let master = Info::read(&reply);
    let Some(current) = master.history() else { return };
    let wanted = [
        ("run_id", run),
        ("master_link_status", "up"),
        ("master_replid", current),
        ("master_replid2", history),
    ];
    for pause_ms in PAUSES_MS {
        sleep(Duration::from_millis(pause_ms)).await;
        let Ok(reply) = core.background.command(&arrival.anchor.server, &[b"INFO"]).await else {
            return;
        };
        let info = Info::read(&reply);
        if wanted.iter().all(|(field, value)| info.get(field) == Some(value)) {
            mark!("a grace was waived");
            return incarnation.waive(&core.topology.shards, arrival.number);
        }
    }
}
