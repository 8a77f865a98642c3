//! The heartbeat: repeats the greeting of a master, so that a holder finds a new one within its grace (I30).
//!
//! Otherwise a connection that has died in silence would hide the change until the next renewal. So would one that stays
//! open while its server is demoted. The heartbeat also keeps the marker from expiring.
//!
//! A late reply may only mean that the server stalls. So an overdue heartbeat is *hedged* over a second connection, and keeps
//! the first. Renewals then don't depend on new connections, which the server may refuse, or be too busy for.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::backend::{Address, Failure, Incarnation, Router};
use crate::clock::{Moment, now, sleep_until};
use crate::error::BackendErrorKind;
use crate::handle::Core;

/// The interval for a session with a hold at the master. Its reply is overdue no sooner.
const INTERVAL: Duration = Duration::from_secs(1);

/// No subscription tells a session that polls of a restart, and it has to answer the roll call too.
const INTERVAL_WITHOUT_MESSAGES: Duration = Duration::from_millis(250);

const INTERVAL_WITHOUT_HOLDS: Duration = Duration::from_secs(15);

/// A slow or distant server gets this many times as long as before, so that it isn't asked for a new connection each time.
const OVERDUE_FACTOR: u32 = 4;

/// Calls find a dead connection sooner, so this only bounds the wait.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs until it is aborted, unless the session has no grace.
pub(super) async fn keep(core: Arc<Core>, server: Address) {
    let health = core.topology.health(&server);
    let master = Master { core: &core, server: &server, incarnation: &health.incarnation };
    let mut tried = Moment::FIRST;
    while core.topology.shards.have_grace() {
        let last = master.incarnation.last_greeted().max(tried);
        let polls = core.topology.abilities.why_mute(&server).is_some();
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
        } else {
            sleep(interval).await;
        }
    }
}

/// A master, as the worker sees it.
#[derive(Clone, Copy)]
pub(super) struct Master<'a> {
    pub(super) core: &'a Core,
    pub(super) server: &'a Address,
    pub(super) incarnation: &'a Incarnation,
}

impl Master<'_> {
    fn has_hold(&self) -> bool {
        self.core.acquisitions.has_hold(|key| self.core.topology.master_of(key) == *self.server)
    }

    /// Repeats the greeting, and hedges it if it is overdue.
    pub(super) async fn greet(&self) -> Result<(), Failure> {
        tokio::select! {
            biased;
            greeted = self.core.background.greet(self.server, TIMEOUT) => greeted,
            () = self.hedge() => Ok(()), // Dropping the greeting discards its silent connection.
        }
    }

    /// Resolves when another connection has been greeted, and the heartbeat has had the time to follow.
    async fn hedge(&self) {
        let Self { core, server, incarnation } = *self;
        let before = incarnation.last_greeted();
        let overdue = (incarnation.round_trip() * OVERDUE_FACTOR).clamp(INTERVAL, TIMEOUT);
        sleep(overdue).await;
        let second = Router::new(&core.topology, core.settings.timeouts);
        while incarnation.last_greeted() == before {
            let pause = sleep(INTERVAL_WITHOUT_MESSAGES);
            // A connection that is still opening needs no rival.
            if self.has_hold() && core.background.is_connected(server) {
                if !core.topology.is_one_server() {
                    core.topology.doubt();
                }
                drop(second.greet(server, overdue).await);
            }
            pause.await;
        }
        sleep(overdue).await;
    }
}
