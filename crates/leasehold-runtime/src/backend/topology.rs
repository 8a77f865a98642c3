//! Which server is the master for which key.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::{Keys, Reply};
use redis::{ConnectionAddr, ConnectionInfo};
use tokio::sync::Notify;

use super::abilities::Abilities;
use super::address::Address;
use super::connect::tuned;
use super::endpoint::{Access, Endpoint};
use super::failure::{Failure, Redirect};
use super::liveness::{Liveness, Livenesses};
use super::opening::Opening;
use super::slots::{Slots, read_address, slot_of};
use super::tls;
use crate::clock::{Moment, now};
use crate::error::{BackendErrorKind, ConnectError};
use crate::mutex::Mutex;

/// The shortest pause between two lookups of the masters, however many calls fail.
const BETWEEN_LOOKUPS: Duration = Duration::from_millis(50);

/// How often the masters are looked up without any sign of a change, such as a master that has got its first slots.
const LOOK_UP_CLUSTER: Duration = Duration::from_secs(10);

/// After a failover that an operator ordered, the old master accepts writes for eight seconds and more, which then get
/// lost. Only the sentinels know about it.
const LOOK_UP_SENTINELS: Duration = Duration::from_secs(1);

const SLOTS: u16 = 16_384;

/// In a cluster of hundreds of masters, a name at a certain one is found within a few thousand.
const MOST_NAMES: u32 = 10_000;

/// The servers of a session: one, a master that sentinels watch, or a cluster.
pub(crate) struct Topology {
    pub(crate) abilities: Abilities,
    pub(crate) opening: Opening,
    livenesses: Livenesses,
    kind: Kind,
    /// The servers that the user has named: the only one, some sentinels, or some nodes of the cluster.
    named: Vec<ConnectionInfo>,
    /// User, database, encryption and certificates of every master.
    template: ConnectionInfo,
    pub(crate) access: Access,
    state: Mutex<State>,
    /// Notified when there may be other masters.
    changes: Notify,
}

/// Keys that can be in one call.
#[derive(PartialEq, Eq, Hash)]
pub(crate) enum Company {
    All,
    Slot(u16),
    /// The shards behind one address may divide the keys in any way, but they keep a hash tag together.
    Tag(Vec<u8>),
}

enum Kind {
    Server,
    /// Sentinels that watch a master of this name.
    Sentinels(String),
    Cluster,
}

struct State {
    slots: Slots,
    /// The servers that know the masters, in the order in which they are asked.
    sources: Vec<Address>,
    /// The last failure that a change of masters would explain, unless a later lookup has settled it.
    doubted: Option<Moment>,
    looked_up: Option<Moment>,
    /// When a lookup has last failed, and why.
    not_found: Option<(Moment, Failure)>,
    changed: Moment,
}

impl Topology {
    /// A single server.
    pub(crate) fn server(server: ConnectionInfo) -> Self {
        let slots = Slots::all_at(Address::of(&server));
        let topology = Self::new(Kind::Server, vec![server.clone()], server);
        topology.state.lock().slots = slots;
        topology
    }

    /// A cluster, of which some nodes are named. User, password and encryption of the first are those of every node.
    ///
    /// # Errors
    /// [`Url`](ConnectError::Url), like [`sentinels`](Self::sentinels). It does not repeat the address, which may
    /// contain a password.
    pub(crate) fn cluster(mut nodes: Vec<ConnectionInfo>) -> Result<Self, ConnectError> {
        let template = nodes.first().ok_or(ConnectError::Url)?.clone();
        for node in &mut nodes {
            *node = Address::of(node).connection_info(&template).ok_or(ConnectError::Url)?;
        }
        Ok(Self::new(Kind::Cluster, nodes, template))
    }

    /// The master that sentinels watch. The host of `master` is the name by which they know it; user, password,
    /// database and encryption are those of the master itself.
    pub(crate) fn sentinels(
        sentinels: Vec<ConnectionInfo>,
        master: ConnectionInfo,
    ) -> Result<Self, ConnectError> {
        let are_reachable = sentinels.iter().all(|it| Address::of(it).host_and_port().is_some());
        match Address::of(&master).host_and_port() {
            Some((name, _)) if are_reachable && !sentinels.is_empty() && !name.is_empty() => {
                Ok(Self::new(Kind::Sentinels(name.to_owned()), sentinels, master))
            }
            _ => Err(ConnectError::Url),
        }
    }

    fn new(kind: Kind, named: Vec<ConnectionInfo>, template: ConnectionInfo) -> Self {
        let state = State {
            slots: Slots::default(),
            sources: named.iter().map(Address::of).collect(),
            doubted: None,
            looked_up: None,
            not_found: None,
            changed: now(),
        };
        let (named, template) = (named.into_iter().map(tuned).collect(), tuned(template));
        let (abilities, opening, livenesses, access, changes) = Default::default();
        let state = Mutex::new(state);
        Self { abilities, opening, livenesses, kind, named, template, access, state, changes }
    }

    /// Whether this process can connect to the servers at all.
    ///
    /// # Errors
    /// [`NoCryptoProvider`](ConnectError::NoCryptoProvider)
    pub(crate) fn check(&self) -> Result<(), ConnectError> {
        let is_encrypted =
            |server: &ConnectionInfo| matches!(server.addr(), ConnectionAddr::TcpTls { .. });
        let needs_provider = is_encrypted(&self.template) || self.named.iter().any(is_encrypted);
        if needs_provider && !tls::has_crypto_provider() {
            return Err(ConnectError::NoCryptoProvider);
        }
        Ok(())
    }

    /// Whether there is a single server, so that a connection of the user's can replace one of the session's.
    pub(crate) fn is_one_server(&self) -> bool {
        matches!(self.kind, Kind::Server)
    }

    /// Whether one call can have the keys of any locks. That may end while the session is open.
    pub(crate) fn mixes_keys(&self) -> bool {
        !self.is_cluster() && !self.abilities.may_hide_shards()
    }

    /// Two locks can be in one call if this is the same for their keys.
    ///
    /// I1: until the session is open, it doesn't know whether its address hides shards.
    pub(crate) fn company_of(&self, key: &[u8]) -> Company {
        if self.is_cluster() {
            Company::Slot(slot_of(key))
        } else if self.opening.is_open() && self.mixes_keys() {
            Company::All
        } else {
            let tag = key.split(|byte| matches!(byte, b'{' | b'}')).nth(1);
            Company::Tag(tag.unwrap_or(key).to_vec())
        }
    }

    /// The keys of up to `count` locks at this master; `keys_of` numbers the locks to choose from. If it is the only
    /// master, it may hide shards, so the locks are from all parts of the range of slots.
    pub(crate) fn spread(
        &self,
        server: &Address,
        count: u16,
        keys_of: impl Fn(u32) -> Keys,
    ) -> Vec<Keys> {
        let (masters, mut parts) = (self.masters(), HashSet::new());
        if !masters.contains(server) {
            return Vec::new();
        }
        let part_of = |keys: &Keys| slot_of(&keys.holds) / SLOTS.div_ceil(count);
        let here = (0..MOST_NAMES).map(keys_of).filter(|it| self.master_of(&it.holds) == *server);
        let apart = here.filter(|keys| masters.len() > 1 || parts.insert(part_of(keys)));
        apart.take(count.into()).collect()
    }

    /// Whether waiters have to poll the server of this key for good.
    pub(crate) fn is_mute_at(&self, key: &[u8]) -> bool {
        self.abilities.why_mute(&self.master_of(key)).is_some()
    }

    /// The slot of a key. Outside a cluster, all keys have the same.
    pub(crate) fn slot_of(&self, key: &[u8]) -> u16 {
        if self.is_cluster() { slot_of(key) } else { 0 }
    }

    /// The server that has a key, as far as is known. Its clock decides when the key's leases end.
    pub(crate) fn master_of(&self, key: &[u8]) -> Address {
        self.state.lock().slots.master_of(self.slot_of(key))
    }

    /// Whether a server answers the calls of this session.
    pub(crate) fn liveness(&self, server: &Address) -> Arc<Liveness> {
        self.livenesses.of(server)
    }

    /// Whether [`master_of`](Self::master_of) has returned the same servers since then.
    pub(crate) fn is_unchanged_since(&self, moment: Moment) -> bool {
        self.state.lock().changed < moment
    }

    /// Resolves when there may be other masters, and from time to time in any case.
    pub(crate) async fn masters_changed(&self) {
        let longest = if self.is_watched() { LOOK_UP_SENTINELS } else { LOOK_UP_CLUSTER };
        drop(tokio::time::timeout(longest, self.changes.notified()).await);
    }

    /// Reports a failure that a change of masters would explain. The worker looks them up.
    pub(crate) fn doubt(&self) {
        let mut state = self.state.lock();
        if state.doubted.is_none() && !self.is_watched() {
            // The first node may be cut off from the others and know nothing new, so next time another one is asked
            // first.
            state.sources.rotate_left(1);
        }
        state.doubted = Some(now());
        drop(state);
        self.changes.notify_one();
    }

    /// How to connect to a server.
    pub(super) fn connection_info(&self, server: &Address) -> Option<Endpoint> {
        let mut endpoint = match self.named.iter().find(|it| Address::of(it) == *server).cloned() {
            Some(named) if self.is_watched() => self.access.sentinel(named),
            Some(named) => self.access.master(named),
            None => self.access.announced(server, &self.template)?,
        };
        endpoint.info = self.abilities.adapt(server, endpoint.info);
        Some(endpoint)
    }

    /// Whether keys may be at different servers.
    pub(crate) fn is_cluster(&self) -> bool {
        matches!(self.kind, Kind::Cluster)
    }

    /// Whether sentinels name the master.
    pub(crate) fn is_watched(&self) -> bool {
        matches!(self.kind, Kind::Sentinels(_))
    }

    pub(crate) fn masters(&self) -> Vec<Address> {
        self.state.lock().slots.masters()
    }

    /// Whether the caller must look up the masters now, because they are unknown or in doubt, or for a `refresh`. It
    /// must not if somebody has just begun to.
    pub(super) fn needs_lookup(&self, refresh: bool) -> bool {
        if self.is_one_server() {
            return false;
        }
        let mut state = self.state.lock();
        let is_recent = state.looked_up.is_some_and(|at| !at.plus(BETWEEN_LOOKUPS).passed());
        let is_wanted = refresh || state.doubted.is_some() || state.slots == Slots::default();
        let needs_lookup = is_wanted && !is_recent;
        if needs_lookup {
            state.looked_up = Some(now());
        }
        needs_lookup
    }

    /// Keeps the failure of a lookup for the calls that wait for it.
    pub(super) fn lookup_failed(&self, failure: &Failure) {
        self.state.lock().not_found = Some((now(), failure.clone()));
    }

    /// The outcome of other calls' lookups, if the masters are known or one has failed since then.
    pub(super) fn looked_up_since(&self, since: Moment) -> Option<Result<(), Failure>> {
        let State { slots, not_found, .. } = &*self.state.lock();
        let failure = not_found.as_ref().filter(|(at, _)| *at > since);
        if *slots == Slots::default() {
            failure.map(|(_, it)| Err(it.clone()))
        } else {
            Some(Ok(()))
        }
    }

    /// The servers to ask for the masters, one after the other until one answers.
    pub(super) fn sources(&self) -> Vec<Address> {
        let mut state = self.state.lock();
        let sources = state.sources.clone();
        // If the caller gives up before the first one answers, the next lookup begins with the second.
        state.sources.rotate_left(1);
        sources
    }

    /// The command that asks a server for the masters.
    pub(super) fn question(&self) -> Vec<&[u8]> {
        match &self.kind {
            Kind::Sentinels(name) => {
                vec![b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", name.as_bytes()]
            }
            Kind::Server | Kind::Cluster => vec![b"CLUSTER", b"SLOTS"],
        }
    }

    /// Reads the answer to the [`question`](Self::question).
    pub(super) fn read_masters(&self, reply: &Reply, source: &Address) -> Result<Slots, Failure> {
        let (slots, failure) = if self.is_watched() {
            let master =
                if let Reply::List(parts) = reply { read_address(parts, source) } else { None };
            (master.map(Slots::all_at), "no sentinel knows a master of this name")
        } else {
            (Slots::read(reply, source), "no node knows the masters")
        };
        let slots = slots.filter(|slots| !slots.masters().is_empty());
        slots.ok_or_else(|| Failure::no_master(failure))
    }

    /// Takes over what a server has replied to a question that was sent at `asked`.
    pub(super) fn learn(&self, slots: Slots, asked: Moment, source: Address) {
        let mut state = self.state.lock();
        // A failure since then may mean that the reply is outdated.
        state.doubted = state.doubted.filter(|doubted| *doubted >= asked);
        let masters = if self.is_cluster() { slots.masters() } else { Vec::new() };
        state.sources = vec![source];
        for other in masters.into_iter().chain(self.named.iter().map(Address::of)) {
            if !state.sources.contains(&other) {
                state.sources.push(other);
            }
        }
        if state.slots != slots {
            state.slots = slots;
            state.changed = now();
            self.changes.notify_one();
        }
    }

    /// Learns from the failure of a call. If the server has said that another one has the slot, returns that one.
    pub(super) fn learn_from(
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
                state.changed = now();
                return Some(Redirect::Ask(Address::redirected(to, server)));
            }
            Some(Redirect::Moved(to)) => {
                let master = Address::redirected(to, server);
                state.slots.assign(slot, master.clone());
                // Other nodes may hear of the change later, and would send us back.
                state.sources.insert(0, master.clone());
                (state.changed, state.doubted) = (now(), Some(now()));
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

    fn all_at(port: u16) -> Slots {
        Slots::all_at(Address::new("10.0.0.1", port))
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
