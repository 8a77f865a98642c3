//! The I/O of topology discovery: asks sentinels or cluster nodes for the current masters, and for other sentinels.
//!
//! `topology` decides when and whom to ask, and stores the results. A lookup tries the usual servers first, and then
//! the *fallbacks*: replicas and sentinels that the session has discovered.

use std::time::Duration;

use leasehold_lua::Reply;
use tokio::time::{sleep, timeout};

use super::{Router, unknown_master};
use crate::backend::address::Address;
use crate::backend::endpoint::Endpoint;
use crate::backend::failure::Failure;
use crate::backend::node::Node;
use crate::backend::slots::{CLUSTER_SLOTS, ClusterNode};
use crate::clock::now;

/// How often a call that knows no master polls for the result of another call's lookup.
const LOOKUP_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Router {
    /// Looks up all masters. Grants are published there, so each needs a subscription.
    pub(crate) async fn masters(&self) -> Result<Vec<Address>, Failure> {
        self.look_up_masters(true).await?;
        Ok(self.topology.masters())
    }

    /// Asks a sentinel for its peers, if that is due. Ignores failures, because the Redis user may lack the permission.
    pub(crate) async fn discover_sentinels(&self) {
        if let Some((source, command)) = self.topology.begin_discovery()
            && let Ok(Ok(reply)) =
                timeout(self.timeouts.connect, self.command(&source, &command)).await
        {
            self.topology.learn_sentinels(&reply, source);
        }
    }

    /// Switches the session to another cluster if a configured address now leads there, and `is_gone` confirms that the
    /// session's own cluster is still gone. Returns that address.
    pub(crate) async fn find_new_cluster(&self, is_gone: impl Fn() -> bool) -> Option<Address> {
        for seed in self.topology.seeds() {
            let asked = now();
            if let Some(map) = self.unchecked_map(&seed).await
                && self.topology.check_map(&map, &seed).is_err()
                && is_gone()
            {
                self.topology.learn(map, asked, seed.clone());
                return Some(seed);
            }
        }
        None
    }

    /// Reads a server's slot map without checking its identity, over a connection that nothing else uses.
    async fn unchecked_map(&self, server: &Address) -> Option<Vec<ClusterNode>> {
        let endpoint = Endpoint { identity: None, ..self.topology.connection_info(server)? };
        let node = Node::new(endpoint, self.topology.health(server), None, self.timeouts, false);
        let reply = node.command(&CLUSTER_SLOTS).await.ok()?;
        self.topology.read_masters(&reply, server).ok()
    }

    /// Asks one server after another for the masters, if they are unknown or may be outdated, or if `refresh` is set.
    pub(super) async fn look_up_masters(&self, refresh: bool) -> Result<(), Failure> {
        let began = now();
        while !self.topology.needs_lookup(refresh) {
            if let Some(outcome) = self.topology.looked_up_since(began) {
                return outcome;
            }
            // If every waiting call asked, they would flood the sentinels with connections, and none would get a reply.
            sleep(LOOKUP_POLL_INTERVAL).await;
        }
        let mut last = unknown_master();
        let [usual, fallbacks] = self.topology.sources();
        let mut is_named = false;
        for source in usual.iter().chain(&fallbacks) {
            // A sentinel has named a master that is down. Unreachable fallbacks would only delay the next lookup.
            if is_named && !usual.contains(source) {
                break;
            }
            let asked = now();
            let answer =
                timeout(self.timeouts.connect, self.ask_for_masters(source, &mut is_named)).await;
            match answer.unwrap_or_else(|_| Err(Failure::connecting_timed_out())) {
                Ok(map) => {
                    self.topology.learn(map, asked, source.clone());
                    return Ok(());
                }
                // Prefer reporting a permanent error to a transient one. Ignore the errors of fallbacks, which may
                // never have been meant for this client.
                Err(failure) if last.transient && usual.contains(source) => last = failure,
                Err(_) => {}
            }
        }
        self.topology.lookup_failed(&last);
        Err(last)
    }

    /// Sets `is_named` once a sentinel has named a master, even if that master then fails its check.
    async fn ask_for_masters(
        &self,
        source: &Address,
        is_named: &mut bool,
    ) -> Result<Vec<ClusterNode>, Failure> {
        let reply = self.command(source, &self.topology.lookup_command()).await?;
        let map = self.topology.read_masters(&reply, source)?;
        if self.topology.uses_sentinels() {
            *is_named = true;
            self.check_role(&map[0].address).await?;
        } else {
            self.topology.check_map(&map, source)?;
        }
        Ok(map)
    }

    /// For a moment after a failover, sentinels still name the old master.
    async fn check_role(&self, named: &Address) -> Result<(), Failure> {
        match self.command(named, &[b"ROLE"]).await {
            Ok(Reply::List(role)) if role.first() != Some(&Reply::Bytes(b"master".to_vec())) => {
                Err(Failure::no_master("the server that the sentinels name is not a master"))
            }
            Err(failure) if failure.transient => Err(failure),
            // If `ROLE` is not permitted, the first write will reveal a replica.
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
