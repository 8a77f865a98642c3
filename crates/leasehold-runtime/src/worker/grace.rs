//! Takes the session through the grace of a new master (I30). `backend/incarnation.rs` has the phases.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::master::Master;
use super::{reclaim, waiver};
use crate::backend::{Address, Arrival, Phase};
use crate::clock::{Backoff, Moment};
use crate::error::BackendErrorKind;
use crate::event::Event;
use crate::handle::Core;

/// During a grace, the session looks this often for holds that have no answer yet.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until it is aborted.
pub(super) async fn serve(core: Arc<Core>) {
    let shards = &core.topology.shards;
    let (mut running, mut busy) = (FuturesUnordered::new(), Vec::new());
    loop {
        for server in shards.take_unattended(&busy) {
            busy.push(server.clone());
            running.push(attend(&core, server));
        }
        tokio::select! {
            biased;
            Some(server) = running.next() => busy.retain(|it| *it != server),
            () = shards.need_attention.notified() => {}
        }
    }
}

async fn attend(core: &Core, server: Address) -> Address {
    let health = core.topology.health(&server);
    let master = Master { core, server: &server, incarnation: &health.incarnation };
    let had_grace = master.incarnation.phase() != Phase::Open;
    tokio::select! {
        biased;
        never = master.follow_arrivals() => match never {},
        () = master.poll() => {}
    }
    if had_grace {
        // Waiters get their grants, and holders learn whether a later one has displaced them.
        core.resynchronize();
        core.came_back.notify_waiters();
    }
    server
}

impl Master<'_> {
    /// Greets until the grace is over, or the server has failed and is no longer a master.
    async fn poll(self) {
        let Self { core, server, incarnation } = self;
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        let mut is_reported = false;
        loop {
            let changed = incarnation.changed.notified();
            if let Some(left) = incarnation.long_grace().filter(|_| !is_reported) {
                is_reported = true;
                core.events.emit(&Event::Grace { server: server.to_string(), left });
            }
            let Some(due) = incarnation.next_poll() else { return };
            let before = incarnation.last_greeted();
            if !due.passed() {
                drop(timeout(due.left(), changed).await);
                continue;
            }
            match self.greet().await {
                Ok(()) if incarnation.last_greeted() > before => {
                    backoff.reset();
                    continue;
                }
                Err(failure) if failure.error.kind() == BackendErrorKind::Unreachable => {
                    incarnation.note_outage(&core.topology.shards);
                }
                Ok(()) | Err(_) => {}
            }
            if !core.topology.masters().contains(server) {
                return;
            }
            drop(timeout(backoff.next_delay(), changed).await);
        }
    }

    /// Serves the latest arrival. The master may restart again at any moment.
    async fn follow_arrivals(self) -> Infallible {
        let outline = || self.incarnation.arrival().map(|it| (it.number, it.is_void));
        loop {
            let current = outline();
            let replaced = async {
                loop {
                    let changed = self.incarnation.changed.notified();
                    if outline() != current {
                        return;
                    }
                    changed.await;
                }
            };
            let serve = async {
                match self.incarnation.arrival() {
                    Some(arrival) if arrival.is_void => return reclaim::give_up(self, &arrival),
                    Some(arrival) if arrival.settled == Moment::NEVER => {
                        self.core.inboxes.doubted.notify_waiters();
                        join(self.keep_reclaiming(&arrival), waiver::seek(self, &arrival)).await;
                    }
                    Some(_) | None => {}
                }
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = replaced => {}
                () = serve => {}
            }
        }
    }

    async fn keep_reclaiming(self, arrival: &Arrival) {
        let mut answered = HashSet::new();
        while self.incarnation.phase() != Phase::Open {
            if reclaim::all(self, arrival, &mut answered).await {
                self.incarnation.reclaimed(&self.core.topology.shards, arrival.number);
            }
            sleep(RECLAIM_INTERVAL).await;
        }
    }
}
