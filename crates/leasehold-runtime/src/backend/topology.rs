//! Tracks which server is the master of which key, and how to connect to it.
//!
//! Masters change with failovers and slot migrations. A [`Topology`] is the session's cached view, which all of its
//! routers share. It models every deployment as a slot map: outside a cluster, one master has all slots. It does no
//! I/O. Routers report lookups, redirects and failures, and `learning` updates the view from them.
//!
//! The topology also decides which locks may share a script call. A proxy may hide several shards behind one address
//! and route a script by its first key, so combining the wrong keys could create one lock on two shards (I1).
//!
//! A server without RESP3 or without messages may be such a proxy. There, and on a server that has refused a script with
//! keys of several hash slots, locks with different hash tags never share a call.

mod learning;

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Keys;
use redis::{ConnectionInfo, IntoConnectionInfo};
use tokio::sync::Notify;

use super::abilities::Abilities;
use super::address::Address;
use super::connect::tuned;
use super::endpoint::{Access, Endpoint, is_encrypted};
use super::failure::Failure;
use super::health::ServerHealth;
use super::identity::IdentityCheck;
use super::moved_slots::MovedSlots;
use super::opening::Opening;
use super::roster::Roster;
use super::sentinels::Sentinels;
use super::shards::Shards;
use super::slots::{ClusterNode, Slots, slot_of};
use super::sources::Sources;
use super::tls;
use crate::clock::{Moment, now};
use crate::config_error::ConfigError;
use crate::error::{BackendError, BackendErrorKind, ConnectError};
use crate::pruning_map::PruningMap;
use crate::sync::Mutex;

const SLOTS: u16 = 16_384;

/// Bounds the search for lock names that hash to a given master. A few thousand suffice even with hundreds of masters.
const MAX_CANDIDATE_NAMES: u32 = 10_000;

/// The servers of a session: one, a master that sentinels watch, or a cluster.
pub(crate) struct Topology {
    pub(crate) abilities: Abilities,
    pub(crate) opening: Opening,
    pub(crate) moved_slots: MovedSlots,
    pub(crate) shards: Shards,
    /// Notified when a call or a lookup has failed in a way that a rebuilt cluster would explain.
    pub(crate) trouble: Notify,
    pub(super) sentinels: Mutex<Sentinels>,
    roster: Arc<Roster>,
    health: PruningMap<Address, ServerHealth>,
    kind: Kind,
    /// The servers that the user has named: the only one, some sentinels, or some nodes of the cluster.
    named: Vec<ConnectionInfo>,
    /// User, database, encryption and certificates of every master.
    template: ConnectionInfo,
    pub(crate) access: Access,
    state: Mutex<TopologyState>,
    /// Notified when there may be other masters.
    changes: Notify,
    looked_up: Notify,
}

/// A class of keys that may appear together in one script call.
#[derive(PartialEq, Eq, Hash)]
pub(crate) enum KeyClass {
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

struct TopologyState {
    slots: Slots,
    sources: Sources,
    /// When a failure last suggested that the masters have changed. Cleared by a successful lookup that began later.
    doubted: Option<Moment>,
    /// Why the latest lookup has failed.
    not_found: Option<Failure>,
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
    /// [`Url`](ConnectError::Url), like [`sentinels`](Self::sentinels). The error omits the address, which may contain
    /// a password.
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
        let state = TopologyState {
            slots: Slots::default(),
            sources: Sources::new(named.iter().map(Address::of).collect()),
            doubted: None,
            not_found: None,
            changed: now(),
        };
        let sentinels = named.iter().filter(|_| matches!(kind, Kind::Sentinels(_)));
        Self {
            abilities: Abilities::default(),
            opening: Opening::new(),
            moved_slots: MovedSlots::new(Duration::ZERO),
            shards: Shards::new(None),
            trouble: Notify::new(),
            sentinels: Mutex::new(Sentinels::new(sentinels.map(Address::of))),
            roster: Arc::default(),
            health: PruningMap::default(),
            kind,
            named: named.into_iter().map(tuned).collect(),
            template: tuned(template),
            access: Access::default(),
            state: Mutex::new(state),
            changes: Notify::new(),
            looked_up: Notify::new(),
        }
    }

    /// Whether this process can connect to the servers at all.
    ///
    /// # Errors
    /// [`Config`](ConnectError::Config) in a build without TLS, and [`NoCryptoProvider`](ConnectError::NoCryptoProvider).
    pub(crate) fn check(&self) -> Result<(), ConnectError> {
        let uses_tls = is_encrypted(&self.template) || self.named.iter().any(is_encrypted);
        // Only redis-rs knows whether a program has turned on one of its TLS features.
        if uses_tls && "rediss://host".into_connection_info().is_err() {
            return Err(ConfigError::of_address("TLS needs the feature tokio-rustls-comp").into());
        }
        if uses_tls && !tls::has_crypto_provider() {
            return Err(ConnectError::NoCryptoProvider);
        }
        Ok(())
    }

    /// Whether the session has one fixed address, instead of a cluster or sentinels.
    pub(crate) fn is_one_server(&self) -> bool {
        matches!(self.kind, Kind::Server)
    }

    /// Whether one call may combine the keys of arbitrary locks. This can become false while the session is open.
    pub(crate) fn mixes_keys(&self) -> bool {
        !self.is_cluster() && !self.abilities.may_hide_shards()
    }

    /// Classifies a key. Two locks may share a call if their keys are in the same class.
    ///
    /// I1: until the session is open, it doesn't know whether its address hides shards.
    pub(crate) fn key_class_of(&self, key: &[u8]) -> KeyClass {
        if self.is_cluster() {
            KeyClass::Slot(slot_of(key))
        } else if self.opening.is_open() && self.mixes_keys() {
            KeyClass::All
        } else {
            let tag = key.split(|byte| matches!(byte, b'{' | b'}')).nth(1);
            KeyClass::Tag(tag.unwrap_or(key).to_vec())
        }
    }

    /// Picks the keys of up to `count` locks whose master is `server`; `keys_of(n)` is the n-th candidate. A sole
    /// master may hide shards, so its locks are spread over the whole range of slots.
    pub(crate) fn spread(
        &self,
        server: &Address,
        count: u16,
        keys_of: impl Fn(u32) -> Keys,
    ) -> Vec<Keys> {
        let masters = self.masters();
        let mut parts = HashSet::new();
        if !masters.contains(server) {
            return Vec::new();
        }
        let part_of = |keys: &Keys| slot_of(&keys.holds) / SLOTS.div_ceil(count);
        let mut candidates =
            (0..MAX_CANDIDATE_NAMES).map(keys_of).filter(|it| self.master_of(&it.holds) == *server);
        let mut chosen = Vec::new();
        while chosen.len() < usize::from(count)
            && let Some(keys) = candidates.next()
        {
            if masters.len() > 1 || parts.insert(part_of(&keys)) {
                chosen.push(keys);
            }
        }
        chosen
    }

    /// Whether the master of `key` is known to deliver no Pub/Sub messages, so that waiters have to poll.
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

    /// The slots of a node, by its own `map`. If it is no master there, it may know itself under another address, so the
    /// session's view counts.
    pub(super) fn slots_of(
        &self,
        node: &Address,
        mut map: Vec<ClusterNode>,
    ) -> Vec<RangeInclusive<u16>> {
        self.roster.correct(&mut map, node, |address| address == node);
        let own = Slots::of(&map).ranges_of(node);
        if own.is_empty() { self.state.lock().slots.ranges_of(node) } else { own }
    }

    /// Whether a server answers the calls of this session.
    pub(crate) fn health(&self, server: &Address) -> Arc<ServerHealth> {
        self.health.get_or_insert_with(server, || Arc::new(ServerHealth::new(server)))
    }

    /// Whether [`master_of`](Self::master_of) has returned the same servers since `moment`.
    pub(crate) fn is_unchanged_since(&self, moment: Moment) -> bool {
        self.state.lock().changed < moment
    }

    /// Whether connections to this server use TLS.
    pub(crate) fn is_encrypted(&self, server: &Address) -> bool {
        self.connection_info(server).is_some_and(|it| is_encrypted(&it.info))
    }

    /// How to connect to a server.
    pub(super) fn connection_info(&self, server: &Address) -> Option<Endpoint> {
        let mut endpoint = match self.named.iter().find(|it| Address::of(it) == *server).cloned() {
            Some(named) if self.uses_sentinels() => self.access.sentinel(named),
            Some(named) => self.access.master(named),
            None => match server.as_sentinel().filter(|_| self.uses_sentinels()) {
                Some((id, address)) => Endpoint {
                    identity: Some(IdentityCheck::Sentinel(id.to_owned())),
                    ..self.access.sentinel(self.access.announced(&address, self.named.first()?)?)
                },
                None => self.access.master(self.access.announced(server, &self.template)?),
            },
        };
        if self.is_cluster() {
            endpoint.identity =
                Some(IdentityCheck::ClusterNode(self.roster.clone(), server.clone()));
        }
        endpoint.info = self.abilities.adapt(server, endpoint.info);
        Some(endpoint)
    }

    /// Whether keys may be at different servers.
    pub(crate) fn is_cluster(&self) -> bool {
        matches!(self.kind, Kind::Cluster)
    }

    /// Whether sentinels name the master.
    pub(crate) fn uses_sentinels(&self) -> bool {
        matches!(self.kind, Kind::Sentinels(_))
    }

    /// Completes the error of an unreachable master if a sentinel names another one.
    pub(crate) fn note_disagreement(&self, master: &Address, error: BackendError) -> BackendError {
        if error.kind() != BackendErrorKind::Unreachable {
            return error;
        }
        let Some(rival) = self.sentinels.lock().rival_of(master) else { return error };
        let detail = error.detail();
        let text = format!("{detail} (the sentinels disagree: they name {master} and {rival})");
        error.reworded(text).with_source(error)
    }

    pub(super) fn is_sentinel(&self, server: &Address) -> bool {
        self.sentinels.lock().contains(server)
    }

    pub(crate) fn unassigned_slots(&self) -> usize {
        self.state.lock().slots.unassigned()
    }

    pub(crate) fn count_ranges(&self) -> usize {
        self.state.lock().slots.count_ranges()
    }

    pub(crate) fn masters(&self) -> Vec<Address> {
        self.state.lock().slots.masters()
    }
}
