//! Keeps the [`Topology`] up to date: schedules lookups of the masters, and applies their results and redirects.
//!
//! A *lookup* asks the sentinels or a cluster node for the masters; `router::lookup` does the I/O. Lookups run
//! periodically, and when the masters are *in doubt*: after a failure that a failover or slot migration would explain.
//! Only a lookup that began after the failure clears the doubt. A `MOVED` updates its slot at once, and a `READONLY`
//! clears the slot map.

use std::time::Duration;

use tokio::time::timeout;

use super::{Kind, Topology, TopologyState};
use crate::backend::address::Address;
use crate::backend::failure::{Failure, Redirect};
use crate::backend::identity::foreign;
use crate::backend::slots::{ClusterNode, Slots};
use crate::clock::{Moment, now};
use crate::error::BackendErrorKind;

/// The interval of periodic lookups. They find changes that no call reveals, such as a master getting its first slots.
const CLUSTER_LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// After a failover that an operator ordered, the old master accepts writes for eight seconds and more, which then get
/// lost. Only the sentinels know about it.
const SENTINEL_LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Redis lists a replica only after it has replicated a write. So a session that knows a single node repeats the lookup
/// this often at first.
const LONE_NODE_INTERVAL: Duration = Duration::from_secs(1);

impl Topology {
    /// Resolves when there may be other masters, or when a periodic lookup is due after the one at `last_lookup`.
    pub(crate) async fn lookup_due(&self, last_lookup: Moment) {
        drop(
            timeout(last_lookup.plus(self.lookup_interval()).left(), self.changes.notified()).await,
        );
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
        self.sentinels.lock().forget();
        self.state.lock().sources.forget();
    }

    /// Reports a failure that a change of masters would explain, so that the session's background thread looks them up.
    pub(crate) fn doubt(&self) {
        let mut state = self.state.lock();
        if state.doubted.is_none() {
            // The first node may be cut off from the others and know nothing new, so next time another one is asked
            // first.
            state.sources.rotate();
        }
        state.doubted = Some(now());
        drop(state);
        self.changes.notify_one();
        self.trouble.notify_one();
    }

    /// Requests a lookup for a key whose master is unknown, and waits for it. If every call asked for itself, they would
    /// flood the sentinels. The address is still empty if no master has the key's slot.
    pub(in crate::backend) async fn await_master_of(
        &self,
        key: &[u8],
        until: Moment,
    ) -> Result<Address, Failure> {
        let looked_up = self.looked_up.notified();
        self.doubt();
        let waited = timeout(until.left(), looked_up).await;
        let master = self.master_of(key);
        match self.lookup_failure().or(waited.err().map(|_| Failure::connecting_timed_out())) {
            // Whatever became of the lookup's own commands, the call was not sent.
            Some(failure) if master.is_unknown() => Err(Failure { may_have_run: false, ..failure }),
            Some(_) | None => Ok(master),
        }
    }

    /// Passes the outcome of a lookup to the calls that wait for it.
    pub(in crate::backend) fn lookup_ended(&self, failure: Option<&Failure>) {
        self.state.lock().not_found = failure.cloned();
        self.looked_up.notify_waiters();
    }

    /// Why the latest lookup has failed.
    pub(crate) fn lookup_failure(&self) -> Option<Failure> {
        self.state.lock().not_found.clone()
    }

    /// The nodes to ask for the masters, one after the other until one answers: the usual ones, and fallbacks.
    pub(in crate::backend) fn sources(&self) -> [Vec<Address>; 2] {
        let mut state = self.state.lock();
        let sources = state.sources.in_order();
        // If the caller gives up before the first one answers, the next lookup begins with the second.
        state.sources.rotate();
        sources
    }

    /// The command that asks a sentinel about the session's master.
    pub(in crate::backend) fn sentinel_command(&self, subcommand: &'static [u8]) -> [&[u8]; 3] {
        let name = if let Kind::Sentinels(name) = &self.kind { name.as_bytes() } else { b"" };
        [b"SENTINEL", subcommand, name]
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
        let replicas = map.into_iter().filter(|node| node.slots.is_none());
        state.sources.set_fallbacks(replicas.map(|replica| replica.address));
        state.sources.answered(source, &slots.masters());
        self.set_slots(&mut state, slots);
    }

    /// Applies the result of a vote that began at `asked`, unless the master has changed since.
    pub(in crate::backend) fn learn_master(&self, master: Address, asked: Moment) {
        let mut state = self.state.lock();
        if state.changed <= asked || state.slots == Slots::default() {
            self.set_slots(&mut state, Slots::all_at(master));
        }
    }

    fn set_slots(&self, state: &mut TopologyState, slots: Slots) {
        if state.slots != slots {
            let former = std::mem::replace(&mut state.slots, slots);
            if self.opening.is_open() {
                self.moved_slots.begin(former.into_ranges());
            }
            state.changed = now();
            self.changes.notify_one();
        }
    }

    /// The addresses that the user has named.
    pub(crate) fn seeds(&self) -> Vec<Address> {
        self.state.lock().sources.seeds().to_vec()
    }

    /// Updates the topology after a failed call. Returns the redirect to follow, if the failure is a `MOVED` or an
    /// `ASK`.
    pub(in crate::backend) fn learn_from(
        &self,
        failure: &Failure,
        server: &Address,
        slot: u16,
    ) -> Option<Redirect<Address>> {
        if self.is_one_server() || failure.is_grace() {
            return None;
        }
        let mut state = self.state.lock();
        let redirect = match failure.redirect() {
            Some(Redirect::Ask(to)) => {
                self.moved_slots.begin([(slot..=slot, server.clone())]);
                state.changed = now();
                return Some(Redirect::Ask(Address::redirected(to, server)));
            }
            Some(Redirect::Moved(to)) => {
                let master = Address::redirected(to, server);
                self.moved_slots.begin([(slot..=slot, server.clone())]);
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
            state.changed = now();
        }
        drop(state);
        if failure.is_transient() {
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
