//! Keeps an inbox (the session's Pub/Sub subscription) open at every master, and follows changes of the topology.
//!
//! A cluster needs an inbox at each master. Scripts count subscribers to tell whether a waiter is alive, and see only
//! the subscribers of their own server.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, join3, try_join};
use tokio::task::AbortHandle;

use super::grants::Grants;
use super::inbox::{self, Inbox};
use super::{JoinSet, facts, heartbeat, outages, replacement};
use crate::backend::{Address, Failure};
use crate::clock::{Backoff, now, sleep_until};
use crate::error::ConnectError;
use crate::handle::Core;

/// The masters are looked up at most this often, however many signs of a change there are.
const MIN_LOOKUP_INTERVAL: Duration = Duration::from_millis(100);

/// Lookups that find nothing new back off to this interval, which still follows a failover within a second.
const MAX_LOOKUP_INTERVAL: Duration = Duration::from_millis(800);

/// The backoff starts over if no lookup was needed for this long.
const QUIET_INTERVAL: Duration = Duration::from_secs(1);

/// Each master, and its inbox unless it is down.
pub(super) type Opened = Vec<(Address, Option<Inbox>)>;

/// Opens an inbox at each master. Transient failures are tolerated as long as one master is up. Failed masters come
/// last in the result, so the session reports them as it would if they had failed later.
pub(super) async fn open(grants: &Grants) -> Result<Opened, ConnectError> {
    let servers = grants.core.background.masters().await;
    let servers = servers.map_err(|failure| ConnectError::Connect(failure.error))?;
    grants.core.facts.keep(&servers, |server| grants.core.topology.health(server));
    let results = tokio::select! {
        biased;
        results = join_all(servers.iter().map(|server| open_at(grants, server))) => results,
        () = Box::pin(until_failover(&grants.core, &servers)), if grants.core.topology.opening.error().is_some() => {
            return Err(inbox::refusal(Failure::connecting_timed_out()));
        }
    };
    let is_any_up = results.iter().any(Result::is_ok);
    let mut opened = Vec::new();
    let mut results: Vec<_> = servers.into_iter().zip(results).collect();
    // Sort transient failures last, because a permanent failure is the more useful error.
    results.sort_by_key(|(_, result)| result.as_ref().is_err_and(|failure| failure.is_transient()));
    for (server, result) in results {
        match result {
            Err(failure) if !(is_any_up && failure.is_transient()) => {
                return Err(inbox::refusal(failure));
            }
            result => opened.push((server, result.ok())),
        }
    }
    Ok(opened)
}

/// Also reads the master's facts, which takes no further round trip.
async fn open_at(grants: &Grants, server: &Address) -> Result<Inbox, Failure> {
    let reading = facts::read_first(&grants.core, server).map(Ok);
    try_join(inbox::open(grants, server), reading).await.map(|(inbox, ())| inbox)
}

/// Resolves if a master is replaced during a slow TLS handshake. Nothing else looks the masters up until the session is open.
async fn until_failover(core: &Core, servers: &[Address]) {
    loop {
        sleep_until(now().plus(MAX_LOOKUP_INTERVAL)).await;
        if servers.iter().any(|server| core.background.awaits_slow_handshakes(server))
            && let Ok(current) = core.background.masters().await
            && servers.iter().any(|server| !current.contains(server))
        {
            return;
        }
    }
}

pub(super) struct Inboxes {
    grants: Grants,
    tasks: HashMap<Address, AbortHandle>,
    running: JoinSet<()>,
}

impl Inboxes {
    pub(super) fn new(grants: Grants, opened: Opened) -> Self {
        let mut inboxes = Self { grants, tasks: HashMap::new(), running: JoinSet::new() };
        for (server, inbox) in opened {
            inbox::report_if_mute(&inboxes.grants.core, &server);
            inboxes.add(server, inbox);
        }
        inboxes
    }

    /// Runs until it is aborted.
    pub(super) async fn keep(mut self) {
        let core = self.grants.core.clone();
        if core.topology.is_cluster() {
            self.running.spawn(replacement::serve(core.clone()));
        }
        let mut backoff = Backoff::new(MIN_LOOKUP_INTERVAL, MAX_LOOKUP_INTERVAL);
        let mut last_lookup = now();
        loop {
            core.topology.lookup_due(last_lookup).await;
            let began = now();
            // If the lookup fails, nothing changes. Failing inboxes trigger another lookup.
            match core.background.masters().await {
                Ok(servers) => self.follow(servers),
                Err(failure) if core.topology.masters().is_empty() => {
                    core.suspect(&Address::default(), &failure.error);
                    core.health_changed.notify_one();
                }
                Err(_) => {}
            }
            let was_quiet = began.since(last_lookup) >= QUIET_INTERVAL;
            if was_quiet || !core.topology.is_unchanged_since(last_lookup) {
                backoff.reset();
            }
            last_lookup = began;
            sleep_until(began.plus(backoff.next_delay())).await;
        }
    }

    fn add(&mut self, server: Address, opened: Option<Inbox>) {
        self.grants.core.inbox_is_up(&server, Some(opened.is_some()));
        let keeping = inbox::keep(self.grants.clone(), server.clone(), opened);
        let watching = outages::watch(self.grants.core.clone(), server.clone());
        let greeting = heartbeat::keep(self.grants.core.clone(), server.clone());
        self.tasks.insert(server, self.running.spawn(join3(keeping, watching, greeting).map(drop)));
    }

    /// Closes the inboxes at former masters, and opens those at new ones.
    fn follow(&mut self, servers: Vec<Address>) {
        let core = &self.grants.core;
        for (server, task) in self.tasks.extract_if(|server, _| !servers.contains(server)) {
            task.abort();
            core.inbox_is_up(&server, None);
            core.topology.abilities.set_mute(&server, None); // Nobody would test it again.
        }
        core.facts.keep(&servers, |server| core.topology.health(server));
        for server in servers {
            if !self.tasks.contains_key(&server) {
                self.add(server, None);
            }
        }
    }
}
