//! The worker's greetings to one master, over the connection that also renews its holds.
//!
//! A late reply may only mean that the server stalls. So an overdue heartbeat is *hedged* over a second connection, and keeps
//! the first. Renewals then don't depend on new connections, which the server may refuse, or be too busy for.

use std::time::Duration;

use tokio::time::sleep;

use crate::backend::{Address, Failure, Incarnation, Router};
use crate::handle::Core;

/// The heartbeat's interval for a session with a hold at the master. Its reply is overdue no sooner.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// No subscription tells a session that polls of a restart, and it has to answer the roll call too.
pub(super) const INTERVAL_WITHOUT_MESSAGES: Duration = Duration::from_millis(250);

/// A slow or distant server gets this many times as long as before, so that it isn't asked for a new connection each time.
const OVERDUE_FACTOR: u32 = 4;

/// Calls find a dead connection sooner, so this only bounds the wait.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A master, as the worker sees it.
#[derive(Clone, Copy)]
pub(super) struct Master<'a> {
    pub(super) core: &'a Core,
    pub(super) server: &'a Address,
    pub(super) incarnation: &'a Incarnation,
}

impl Master<'_> {
    pub(super) fn has_hold(&self) -> bool {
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
        // Where the marker is refused, a greeting leaves no trace in the incarnation.
        let mut is_greeted = false;
        while !is_greeted && incarnation.last_greeted() == before {
            let pause = sleep(INTERVAL_WITHOUT_MESSAGES);
            // A connection that is still opening needs no rival.
            if self.has_hold() && core.background.is_connected(server) {
                if !core.topology.is_one_server() {
                    core.topology.doubt();
                }
                is_greeted = second.greet(server, overdue).await.is_ok();
            }
            pause.await;
        }
        sleep(overdue).await;
    }
}
