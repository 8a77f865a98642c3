//! A cluster. Each node has its own view of the slots, and passes published messages on to all others. As with
//! `cluster-require-full-coverage no`, the other shards go on while one is down.

use std::time::Duration;

use leasehold_runtime::{Session, SessionBuilder};
use tokio::time::sleep;

use crate::network::{Network, url};
use crate::server::{Role, Server, Slots, slot_of};
use crate::shared::Shared;

/// The nodes of a cluster.
#[derive(Debug)]
pub struct Cluster {
    pub(crate) nodes: Vec<Server>,
    network: Network,
    /// A stable address of the second node, like that of a Kubernetes service.
    service: String,
    /// The slots as all nodes know them when no slot moves.
    slots: Shared<Slots>,
    /// The node that a slot is moving to.
    target: Shared<Option<Server>>,
}

impl Cluster {
    /// Starts the nodes `name-1` and so on. There is one more than `shards`, which gets no slots, so sessions have no
    /// connection to it until a slot moves there.
    #[must_use]
    pub fn start(network: &Network, name: &str, shards: u32, seed: u64) -> Self {
        let nodes = network.add_related_servers(name, shards + 1, seed);
        let hosts: Vec<_> = nodes.iter().map(Server::host).collect();
        let slots = Slots::divided_among(&hosts[..hosts.len() - 1]);
        for node in &nodes {
            node.set_role(Role::Shard(slots.clone()));
            let others = nodes.iter().filter(|other| *other != node);
            others.for_each(|other| node.relay_to(other));
        }
        let service = format!("{name}-service");
        network.point(&service, &nodes[1]);
        let slots = Shared::new(slots);
        Self { nodes, network: network.clone(), service, slots, target: Shared::default() }
    }

    /// Prepares a session that knows the first two nodes, and has to find the others by itself.
    ///
    /// # Panics
    ///
    /// If the library refuses the addresses.
    pub fn session(&self) -> SessionBuilder {
        let seeds = [url(&self.nodes[0]), format!("redis://{}/", self.service)];
        Session::cluster_builder(seeds).expect("legal addresses")
    }

    /// All nodes.
    #[must_use]
    pub fn nodes(&self) -> &[Server] {
        &self.nodes
    }

    /// A node restarts with its data at another address, and returns the former one. The other nodes learn that at once,
    /// but the node itself names its former address until it [announces](Self::announce) the new one.
    pub fn move_node(&self, node: &Server, address: &str) -> String {
        let host = node.host();
        let former = self.slots.lock().addresses.insert(host.clone(), address.to_owned());
        let former = former.unwrap_or_else(|| host.clone());
        node.connections().into_iter().for_each(|connection| node.cut(connection));
        self.network.vacate(&former);
        self.network.point(address, node);
        for other in self.nodes.iter().filter(|other| *other != node) {
            other.change_slots(|it| drop(it.addresses.insert(host.clone(), address.to_owned())));
        }
        former
    }

    /// A node learns its own address, as with `cluster-announce-ip`.
    pub fn announce(&self, node: &Server) {
        let addresses = self.slots.lock().addresses.clone();
        node.change_slots(|slots| slots.addresses = addresses);
    }

    /// All nodes get new ids and keep their connections, as behind a proxy that makes the ids up.
    pub fn change_ids(&self) {
        self.change_all_views(|slots| slots.generation += 1);
    }

    /// Lists a node without slots as the replica of a primary. It gets the data only in a failover.
    pub fn add_replica(&self, primary: &Server, replica: &Server) {
        let pair = (primary.host(), replica.host());
        self.change_all_views(|slots| slots.replicas.extend([pair.clone()]));
    }

    /// A planned failover: it loses no data and closes no connection.
    pub fn fail_over(&self, primary: &Server, replica: &Server) {
        let data = primary.snapshot_with_marker();
        data.keys().for_each(|key| _ = primary.copy(key, replica));
        replica.note_promotion();
        primary.resynchronize_with(replica);
        data.keys().for_each(|key| primary.migrate(key, replica));
        let host = primary.host();
        self.change_all_views(|slots| slots.fail_over(&host));
    }

    fn change_all_views(&self, change: impl Fn(&mut Slots)) {
        self.nodes.iter().for_each(|node| node.change_slots(&change));
        change(&mut self.slots.lock());
    }

    /// The node that has a slot, or from which it is moving.
    pub(crate) fn owner(&self, slot: u16) -> &Server {
        let slots = self.slots.lock();
        self.nodes.iter().find(|node| node.host() == slots.owner(slot)).expect("a node has it")
    }

    pub(crate) fn has_slots(&self, node: &Server) -> bool {
        let (slots, host) = (self.slots.lock(), node.host());
        (0..16_384).any(|slot| slots.owner(slot) == host)
    }

    /// The node that a slot is moving to, if one is moving.
    pub(crate) fn target(&self) -> Option<Server> {
        self.target.lock().clone()
    }

    /// Moves a slot in the steps of a resharding, one key at a time. `pauses` are those before the keys move, while they
    /// move, until the source learns that the move is over, and until the other nodes do.
    pub async fn move_slot(&self, slot: u16, target: &Server, pauses: [Duration; 4]) {
        let (source, host) = (self.owner(slot), target.host());
        *self.target.lock() = Some(target.clone());
        target.change_slots(|slots| slots.importing = Some(slot));
        source.change_slots(|slots| slots.migrating = Some((slot, host.clone())));
        sleep(pauses[0]).await;

        let mut left = pauses[1];
        while let Some(key) =
            source.snapshot_with_marker().into_keys().find(|key| slot_of(&key.0) == slot)
        {
            source.migrate(&key, target);
            left /= 2;
            sleep(left).await;
        }
        // Otherwise a clock that is set back would revive keys of a slot that the source no longer has.
        source.remove_expired();

        target.change_slots(|slots| slots.assign(slot, &host));
        sleep(pauses[2]).await;
        source.change_slots(|slots| slots.assign(slot, &host));
        sleep(pauses[3]).await;
        self.change_all_views(|slots| slots.assign(slot, &host));
        *self.target.lock() = None;
    }
}
