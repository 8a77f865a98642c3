//! The heartbeat: repeats the greeting of a master, so that a holder finds a new one within its grace (I30).
//!
//! Otherwise a connection that has died in silence would hide the change until the next renewal. So would one that stays
//! open while its server is demoted. The heartbeat also keeps the marker from expiring.
//!
//! A session sends it every second while it holds a lock, and otherwise every 15 s. A holder without
//! Pub/Sub does so every 250 ms, because no subscription tells it of a restart. If a holder's heartbeat is overdue, its connection may
//! have died in silence. So the session also greets over a second connection, and keeps the first in case the server only stalls.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join5;
use tokio::time::sleep;

use super::master::{INTERVAL, INTERVAL_WITHOUT_MESSAGES, Master};
use super::{facts, load, new_masters, several_masters};
use crate::backend::Address;
use crate::clock::{Moment, now, sleep_until};
use crate::error::BackendErrorKind;
use crate::handle::Core;

const INTERVAL_WITHOUT_HOLDS: Duration = Duration::from_secs(15);

/// The task of one master: sends the heartbeat, and reads the facts. Runs until it is aborted.
pub(super) async fn keep(core: Arc<Core>, server: Address) {
    let health = core.topology.health(&server);
    let master = Master { core: &core, server: &server, incarnation: &health.incarnation };
    join5(
        beat(master),
        facts::keep(master),
        several_masters::watch(master),
        new_masters::watch(master),
        load::watch(master, &health),
    )
    .await;
}

async fn beat(master: Master<'_>) {
    let Master { core, server, .. } = master;
    let mut tried = Moment::FIRST;
    while core.topology.shards.have_grace() {
        let last = master.incarnation.last_greeted().max(tried);
        let polls = core.topology.abilities.why_mute(server).is_some();
        let interval = if polls { INTERVAL_WITHOUT_MESSAGES } else { INTERVAL };
        if last != Moment::FIRST && !last.plus(interval).passed() {
            sleep_until(last.plus(interval)).await;
        } else if last == Moment::FIRST
            || last.plus(INTERVAL_WITHOUT_HOLDS).passed()
            || master.has_hold()
        {
            tried = now();
            if master.greet().await.is_err_and(|it| it.error.kind() == BackendErrorKind::ReadOnly) {
                core.inboxes.doubted.notify_waiters(); // Grants are published elsewhere.
            }
            if let Some(why) = master.incarnation.why_no_grace() {
                facts::report_unchecked(master, "whether it has restarted or failed over", &why);
            }
        } else {
            sleep(interval).await;
        }
    }
}
