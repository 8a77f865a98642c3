//! The I/O of topology discovery: asks cluster nodes for the current masters. With sentinels, `vote` does that.
//!
//! `topology` decides whom to ask, and stores the results. A lookup tries the usual nodes first, and then the
//! *fallbacks*: replicas that the session has discovered.

use leasehold_lua::Reply;

use super::{Router, unknown_master};
use crate::backend::address::Address;
use crate::backend::endpoint::Endpoint;
use crate::backend::failure::Failure;
use crate::backend::greeting::Target;
use crate::backend::node::Node;
use crate::backend::slots::{CLUSTER_SLOTS, ClusterNode, read_map};
use crate::clock::now;

impl Router {
    /// Looks up all masters. Grants are published there, so each needs a subscription.
    pub(crate) async fn masters(&self) -> Result<Vec<Address>, Failure> {
        let outcome = if self.topology.uses_sentinels() {
            Box::pin(self.look_up_master()).await
        } else if self.topology.is_cluster() {
            self.look_up_slots().await
        } else {
            Ok(())
        };
        self.topology.lookup_ended(outcome.as_ref().err());
        outcome.map(|()| self.topology.masters())
    }

    /// Switches the session to another cluster if a configured address now leads there, and `is_gone` confirms that the
    /// session's own cluster is still gone. Returns that address.
    ///
    /// No hold is reclaimed there. The former cluster may only stall, and would then grant the same locks to others.
    pub(crate) async fn find_new_cluster(&self, is_gone: impl Fn() -> bool) -> Option<Address> {
        for seed in self.topology.seeds() {
            let asked = now();
            if let Some(map) = self.unchecked_map(&seed).await
                && self.topology.check_map(&map, &seed).is_err()
                && is_gone()
            {
                self.topology.shards.forget();
                self.topology.learn(map, asked, seed.clone());
                return Some(seed);
            }
        }
        None
    }

    /// Reads a server's slot map without checking its identity, over a connection that nothing else uses.
    async fn unchecked_map(&self, server: &Address) -> Option<Vec<ClusterNode>> {
        let endpoint = Endpoint { identity: None, ..self.topology.connection_info(server)? };
        let target = Target { observes_grace: false, ..self.target(server) };
        let node = Node::new(endpoint, target, self.timeouts, false);
        let reply = node.command(&CLUSTER_SLOTS, self.timeouts.response).await.ok()?;
        read_masters(&reply, server).ok()
    }

    /// Asks one node after another for the slot map.
    async fn look_up_slots(&self) -> Result<(), Failure> {
        let mut last = unknown_master();
        let [usual, fallbacks] = self.topology.sources();
        for source in usual.iter().chain(&fallbacks) {
            let asked = now();
            match self.checked_map(source).await {
                Ok(map) => {
                    self.topology.learn(map, asked, source.clone());
                    return Ok(());
                }
                // Prefer reporting a permanent error to a transient one. Ignore the errors of fallbacks, which may
                // never have been meant for this client.
                Err(failure) if last.is_transient() && usual.contains(source) => last = failure,
                Err(_) => {}
            }
        }
        Err(last)
    }

    async fn checked_map(&self, source: &Address) -> Result<Vec<ClusterNode>, Failure> {
        let map = read_masters(&self.query(source, &CLUSTER_SLOTS).await?, source)?;
        self.topology.check_map(&map, source)?;
        Ok(map)
    }
}

/// Reads a slot map, which must have at least one master.
fn read_masters(reply: &Reply, source: &Address) -> Result<Vec<ClusterNode>, Failure> {
    let map = read_map(reply, source).filter(|map| map.iter().any(|it| it.slots.is_some()));
    map.ok_or_else(|| Failure::no_master("no node knows the masters"))
}
