//! Keeps the [`Topology`] up to date: schedules lookups of the masters, and applies their results and redirects.
//!
//! A *lookup* asks a sentinel or a cluster node for the masters; `router::lookup` does the I/O. Lookups run
//! periodically, and when the masters are *in doubt*: after a failure that a failover or slot migration would explain.
//! Only a lookup that began after the failure clears the doubt. A `MOVED` updates its slot at once, and a `READONLY`
//! clears the slot map.

use std::time::Duration;

use leasehold_lua::Reply;

use super::{Kind, Topology, TopologyState};
use crate::backend::address::Address;
use crate::backend::failure::{Failure, Redirect};
use crate::backend::identity::foreign;
use crate::backend::slots::{CLUSTER_SLOTS, ClusterNode, Slots, items, read_address, read_map};
use crate::backend::sources::read_sentinels;
use crate::clock::{Moment, now};
use crate::error::BackendErrorKind;

/// The shortest interval between two lookups of the masters, however many calls fail.
const MIN_LOOKUP_INTERVAL: Duration = Duration::from_millis(50);

/// The interval of periodic lookups. They find changes that no call reveals, such as a master getting its first slots.
const CLUSTER_LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// After a failover that an operator ordered, the old master accepts writes for eight seconds and more, which then get
/// lost. Only the sentinels know about it.
const SENTINEL_LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Redis lists a replica only after it has replicated a write. So a session that knows a single node repeats the lookup
/// this often at first.
const LONE_NODE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the same sentinel is asked for its peers.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);

impl Topology {
    /// Resolves when there may be other masters, and from time to time in any case.
    pub(crate) async fn masters_changed(&self) {
        drop(tokio::time::timeout(self.lookup_interval(), self.changes.notified()).await);
    }

    fn lookup_interval(&self) -> Duration {
        let state = self.state.lock();
        let is_new = !state.changed.plus(CLUSTER_LOOKUP_INTERVAL).passed();
        match self.kind {
            Kind::Sentinels(_) => SENTINEL_LOOKUP_INTERVAL,
            Kind::Cluster if is_new && state.sources.is_single() => LONE_NODE_INTERVAL,
            Kind::Cluster | Kind::Server => CLUSTER_LOOKUP_INTERVAL,
        }
    }

    /// Forgets what was learned about the servers, because the configured addresses may lead to other servers by now.
    /// Only for a session that is not open yet.
    pub(crate) fn forget(&self) {
        self.abilities.forget();
        self.roster.accept(&[], &[]);
        let mut state = self.state.lock();
        state.sources.forget();
        state.looked_up = None; // The next attempt has to fill the roster again.
    }

    /// Reports a failure that a change of masters would explain, so that the session's background thread looks them up.
    pub(crate) fn doubt(&self) {
        let mut state = self.state.lock();
        if state.doubted.is_none() && !self.uses_sentinels() {
            // The first node may be cut off from the others and know nothing new, so next time another one is asked
            // first.
            state.sources.rotate();
        }
        state.doubted = Some(now());
        drop(state);
        self.changes.notify_one();
        self.trouble.notify_one();
    }

    /// Whether the caller must look up the masters now, because they are unknown or in doubt, or for a `refresh`. If
    /// so, records the start of the lookup, and returns `false` for the next [`MIN_LOOKUP_INTERVAL`].
    pub(in crate::backend) fn needs_lookup(&self, refresh: bool) -> bool {
        if self.is_one_server() {
            return false;
        }
        let mut state = self.state.lock();
        let is_recent = state.looked_up.is_some_and(|at| !at.plus(MIN_LOOKUP_INTERVAL).passed());
        let is_wanted = refresh || state.doubted.is_some() || state.slots == Slots::default();
        let needs_lookup = is_wanted && !is_recent;
        if needs_lookup {
            state.looked_up = Some(now());
        }
        needs_lookup
    }

    /// Keeps the failure of a lookup for the calls that wait for it.
    pub(in crate::backend) fn lookup_failed(&self, failure: &Failure) {
        self.state.lock().not_found = Some((now(), failure.clone()));
    }

    /// The outcome of other calls' lookups: `Ok` if the masters are known, or else any failure after `since`.
    pub(in crate::backend) fn looked_up_since(&self, since: Moment) -> Option<Result<(), Failure>> {
        let TopologyState { slots, not_found, .. } = &*self.state.lock();
        let failure = not_found.as_ref().filter(|(at, _)| *at > since);
        if *slots == Slots::default() {
            failure.map(|(_, it)| Err(it.clone()))
        } else {
            Some(Ok(()))
        }
    }

    /// The servers to ask for the masters, one after the other until one answers: the usual ones, and fallbacks.
    pub(in crate::backend) fn sources(&self) -> [Vec<Address>; 2] {
        let mut state = self.state.lock();
        let sources = state.sources.in_order();
        // If the caller gives up before the first one answers, the next lookup begins with the second.
        state.sources.rotate();
        sources
    }

    /// The command that asks a server for the masters.
    pub(in crate::backend) fn lookup_command(&self) -> Vec<&[u8]> {
        match &self.kind {
            Kind::Sentinels(name) => {
                vec![b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", name.as_bytes()]
            }
            Kind::Server | Kind::Cluster => CLUSTER_SLOTS.to_vec(),
        }
    }

    /// Reads the reply to the [`lookup_command`](Self::lookup_command). The map has at least one master.
    pub(in crate::backend) fn read_masters(
        &self,
        reply: &Reply,
        source: &Address,
    ) -> Result<Vec<ClusterNode>, Failure> {
        if self.uses_sentinels() {
            let map =
                read_address(items(reply), source).map(|it| vec![ClusterNode::sole_master(it)]);
            return map
                .ok_or_else(|| Failure::no_master("no sentinel knows a master of this name"));
        }
        let map = read_map(reply, source).filter(|map| map.iter().any(|it| it.slots.is_some()));
        map.ok_or_else(|| Failure::no_master("no node knows the masters"))
    }

    /// Fails if the map of `source` is that of another cluster. The ids may have changed since its connection was checked.
    pub(in crate::backend) fn check_map(
        &self,
        map: &[ClusterNode],
        source: &Address,
    ) -> Result<(), Failure> {
        let is_foreign = !self.roster.admits(map, source);
        self.health(source).set_foreign(is_foreign);
        if is_foreign {
            self.trouble.notify_one();
            return Err(foreign(source));
        }
        Ok(())
    }

    /// Applies the slot map that `source` has returned for a lookup sent at `asked`.
    pub(in crate::backend) fn learn(
        &self,
        mut map: Vec<ClusterNode>,
        asked: Moment,
        source: Address,
    ) {
        let mut state = self.state.lock();
        // A failure since then may mean that the reply is outdated.
        state.doubted = state.doubted.filter(|doubted| *doubted >= asked);
        self.roster.correct(&mut map, &source, |address| self.health(address).works());
        self.roster.accept(&map, state.sources.seeds());
        let slots = Slots::of(&map);
        if self.is_cluster() {
            let replicas = map.into_iter().filter(|node| node.slots.is_none());
            state.sources.set_fallbacks(replicas.map(|replica| replica.address));
            state.sources.answered(source, &slots.masters());
        } else {
            state.sources.answered(source, &[]);
        }
        if state.slots != slots {
            let former = std::mem::replace(&mut state.slots, slots);
            if self.opening.is_open() {
                self.grace.begin(former.into_ranges());
            }
            state.changed = now();
            self.changes.notify_one();
        }
    }

    /// The addresses that the user has named.
    pub(in crate::backend) fn seeds(&self) -> Vec<Address> {
        self.state.lock().sources.seeds().to_vec()
    }

    /// The sentinel to ask for its peers now, if any, and the command. A different sentinel than last time is asked at
    /// once, because sentinels are replaced one by one.
    pub(in crate::backend) fn begin_discovery(&self) -> Option<(Address, [&[u8]; 3])> {
        let Kind::Sentinels(name) = &self.kind else { return None };
        let mut state = self.state.lock();
        let source = state.sources.first().clone();
        if let Some((asked, at)) = &state.discovered
            && *asked == source
            && !at.plus(DISCOVERY_INTERVAL).passed()
        {
            return None;
        }
        state.discovered = Some((source.clone(), now()));
        Some((source, [b"SENTINEL", b"SENTINELS", name.as_bytes()]))
    }

    /// Applies the reply to `SENTINEL SENTINELS`, in which `source` does not list itself.
    pub(in crate::backend) fn learn_sentinels(&self, reply: &Reply, source: Address) {
        let others = read_sentinels(reply, &source);
        self.state.lock().sources.set_fallbacks([source].into_iter().chain(others));
    }

    /// Updates the topology after a failed call. Returns the redirect to follow, if the failure is a `MOVED` or an
    /// `ASK`.
    pub(in crate::backend) fn learn_from(
        &self,
        failure: &Failure,
        server: &Address,
        slot: u16,
    ) -> Option<Redirect<Address>> {
        if self.is_one_server() {
            return None;
        }
        let mut state = self.state.lock();
        let redirect = match failure.redirect() {
            Some(Redirect::Ask(to)) => {
                self.grace.begin([(slot..=slot, server.clone())]);
                state.changed = now();
                return Some(Redirect::Ask(Address::redirected(to, server)));
            }
            Some(Redirect::Moved(to)) => {
                let master = Address::redirected(to, server);
                self.grace.begin([(slot..=slot, server.clone())]);
                self.roster.redirected(server, slot, &master);
                state.slots.assign(slot, master.clone());
                // Other nodes may hear of the change later, and would send us back.
                state.sources.prefer(master.clone());
                state.changed = now();
                state.doubted = Some(now());
                Some(Redirect::Moved(master))
            }
            None if !state.slots.masters().contains(server) => return None, // No longer a master.
            None => None,
        };
        if failure.error.kind() == BackendErrorKind::ReadOnly {
            // The server has become a replica. Until there is a new master, no call is sent.
            state.slots = Slots::default();
        }
        drop(state);
        if failure.transient {
            self.doubt();
        }
        redirect
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_at(port: u16) -> Vec<ClusterNode> {
        vec![ClusterNode::sole_master(Address::new("10.0.0.1", port))]
    }

    #[test]
    fn failure_during_a_lookup_stays_in_doubt() {
        loom::model(|| {
            let topology = Topology::cluster(vec!["redis://10.0.0.1:7".parse().unwrap()]).unwrap();
            let source = Address::new("10.0.0.1", 7);
            topology.learn(all_at(7), now(), source.clone());
            assert_eq!(topology.state.lock().doubted, None, "the control");
            // One node reports a new master while another one still replies with the old masters.
            let asked = now();
            let moved = redis::make_extension_error("MOVED".into(), Some("0 10.0.0.1:8".into()));
            let redirect = topology.learn_from(&moved.into(), &source, 0);
            assert_eq!(redirect, Some(Redirect::Moved(Address::new("10.0.0.1", 8))));
            topology.learn(all_at(7), asked, source.clone());
            assert!(topology.state.lock().doubted.is_some());
            topology.learn(all_at(8), now(), source);
            assert_eq!(topology.state.lock().doubted, None);
        });
    }
}
