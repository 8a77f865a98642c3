//! Which nodes belong to the session's cluster, and at which addresses.
//!
//! An address does not identify a node. After a restart, a node may have a new address and still announce its old
//! address, which a node of another cluster may have by now. So the session relies on the node ids in `CLUSTER SLOTS`:
//!
//! - I1: a server belongs to the cluster if its slot map shares the id of a master or a replica with the last accepted
//!   map. If the accepted map has no ids, every server is admitted.
//! - A map that lists only one *seed* (an address that the user has configured) comes from a proxy or a lone node,
//!   whose id may change. Such a map admits any server at that address, and any server that lists only itself.
//!   Replicas on the same host don't count, because a proxy may announce its port for reads as one.
//! - A master keeps its known address until that address fails or redirects a call, whatever later maps say.

use std::collections::{HashMap, HashSet};

use super::address::Address;
use super::slots::{ClusterNode, NodeId};
use crate::sync::Mutex;

/// What the session keeps of the last accepted slot map.
#[derive(Default)]
pub(super) struct Roster(Mutex<Known>);

#[derive(Default)]
struct Known {
    ids: HashSet<NodeId>,
    masters: HashMap<NodeId, Address>,
    /// The seed, if the map lists no other address.
    sole_seed: Option<Address>,
    /// The slot and the target of the latest `MOVED` since that map.
    redirect: Option<(u16, Address)>,
}

impl Roster {
    /// Whether any server at this address counts as a member.
    pub(super) fn is_exempt(&self, server: &Address) -> bool {
        let known = self.0.lock();
        known.ids.is_empty() || known.sole_seed.as_ref() == Some(server)
    }

    /// Whether a server with this slot map belongs to the cluster.
    pub(super) fn admits(&self, map: &[ClusterNode], server: &Address) -> bool {
        if self.is_exempt(server) {
            return true;
        }
        let known = self.0.lock();
        let is_another_proxy = known.sole_seed.is_some() && names_only(map, server);
        is_another_proxy || ids(map).any(|id| known.ids.contains(id))
    }

    /// Replaces the roster with the nodes of a map. `seeds` are the addresses that the user has named.
    pub(super) fn accept(&self, map: &[ClusterNode], seeds: &[Address]) {
        let sole_seed = seeds.iter().find(|seed| names_only(map, seed)).cloned();
        let masters = map.iter().filter(|node| node.slots.is_some() && sole_seed.is_none());
        let masters = masters.filter_map(|it| Some((it.id.clone()?, it.address.clone()))).collect();
        *self.0.lock() =
            Known { ids: ids(map).cloned().collect(), masters, sole_seed, redirect: None };
    }

    /// A server has answered `MOVED`, so its address may belong to another node than the session thinks.
    pub(super) fn redirected(&self, from: &Address, slot: u16, to: &Address) {
        let mut known = self.0.lock();
        known.masters.retain(|_, address| address != from);
        known.redirect = Some((slot, to.clone()));
    }

    /// Corrects the map that `source` has sent: each master stays at its known address if that `works`.
    pub(super) fn correct(
        &self,
        map: &mut [ClusterNode],
        source: &Address,
        works: impl Fn(&Address) -> bool,
    ) {
        let known = self.0.lock();
        let mut corrections = known.masters.clone();
        corrections.retain(|id, address| {
            let is_listed =
                map.iter().any(|it| it.address == *address && it.id.as_ref() == Some(id));
            !is_listed && works(address)
        });
        // If the target of a redirect is missing from its own map, it lists itself under a former address.
        if let Some((slot, _)) = known.redirect.as_ref().filter(|(_, target)| target == source)
            && map.iter().all(|node| node.address != *source)
            && let Some(id) =
                map.iter().find(|node| node.serves(*slot)).and_then(|it| it.id.clone())
        {
            corrections.insert(id, source.clone());
        }
        for node in map {
            if let Some(address) = node.id.as_ref().and_then(|id| corrections.get(id)) {
                node.address = address.clone();
            }
        }
    }
}

/// Whether `server` is the only master, and all replicas are on its host.
fn names_only(map: &[ClusterNode], server: &Address) -> bool {
    let host = server.host_and_port().map(|(host, _)| host);
    map.iter().all(|node| match node.slots {
        Some(_) => node.address == *server,
        None => node.address.host_and_port().map(|(host, _)| host) == host,
    })
}

fn ids(map: &[ClusterNode]) -> impl Iterator<Item = &NodeId> {
    map.iter().filter_map(|node| node.id.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn master(id: Option<&str>, host: &str) -> ClusterNode {
        ClusterNode {
            id: id.map(|id| id.as_bytes().into()),
            ..ClusterNode::sole_master(Address::new(host, 7))
        }
    }

    #[test]
    fn map_without_ids_admits_everybody() {
        loom::model(|| {
            let roster = Roster::default();
            roster.accept(&[master(None, "a"), master(None, "b")], &[]);
            assert!(roster.admits(&[master(Some("3"), "c")], &Address::new("c", 7)));
        });
    }

    #[test]
    fn naming_every_node_keeps_the_check() {
        loom::model(|| {
            let roster = Roster::default();
            let seeds = [Address::new("a", 7), Address::new("b", 7)];
            roster.accept(&[master(Some("1"), "a"), master(Some("2"), "b")], &seeds);
            assert!(roster.admits(&[master(Some("2"), "c")], &Address::new("c", 7)));
            assert!(!roster.admits(&[master(Some("3"), "a")], &Address::new("a", 7)));
            assert!(!roster.admits(&[master(None, "a")], &Address::new("a", 7)));
        });
    }

    /// The replica at `b` is down, and another cluster has got its address.
    #[test]
    fn lone_node_admits_no_cluster_at_another_seed() {
        loom::model(|| {
            let roster = Roster::default();
            let seeds = [Address::new("a", 7), Address::new("b", 7)];
            roster.accept(&[master(Some("1"), "a")], &seeds);
            assert!(!roster.admits(&[master(Some("8"), "b"), master(Some("9"), "c")], &seeds[1]));
            assert!(roster.admits(&[master(Some("8"), "a")], &seeds[0]));
        });
    }

    #[test]
    fn proxy_may_list_a_replica_on_its_own_host() {
        loom::model(|| {
            let seeds = [Address::new("a", 7)];
            let is_exempt = |host, slots| {
                let roster = Roster::default();
                let address = Address::new(host, 8);
                let second = ClusterNode { address, slots, ..master(Some("2"), host) };
                roster.accept(&[master(Some("1"), "a"), second], &seeds);
                roster.admits(&[master(Some("8"), "a")], &seeds[0])
            };
            assert!(is_exempt("a", None));
            assert!(!is_exempt("b", None), "a replica on another host");
            assert!(!is_exempt("a", Some(0..=1)), "a second master");
        });
    }

    #[test]
    fn redirect_outranks_the_known_and_the_announced_address() {
        loom::model(|| {
            let [known, target] = ["known", "target"].map(|host| Address::new(host, 7));
            let roster = Roster::default();
            roster.accept(&[master(Some("1"), "known")], &[]);
            let corrected = |source| {
                let mut map = [master(Some("1"), "announced")];
                roster.correct(&mut map, source, |_| true);
                map[0].address.to_string()
            };
            assert_eq!(corrected(&target), "known:7");
            roster.redirected(&known, 0, &target);
            assert_eq!(corrected(&target), "target:7");
            assert_eq!(corrected(&known), "announced:7");
        });
    }
}
