//! A cluster. Each node has its own view of the slots, and passes published messages on to all others. As with
//! `cluster-require-full-coverage no`, the other shards go on while one is down.

use std::time::Duration;

use tokio::time::sleep;

use crate::server::{Role, Server, Slots, slot_of};
use crate::shared::Shared;

/// The nodes of a cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Server>,
    /// The slots as all nodes know them when no slot moves.
    slots: Shared<Slots>,
    /// The node that a slot is moving to.
    target: Shared<Option<Server>>,
}

impl Cluster {
    /// The last node gets no slots, so sessions have no connection to it until a slot moves there.
    pub(super) fn new(nodes: Vec<Server>) -> Self {
        let hosts: Vec<_> = nodes.iter().map(Server::host).collect();
        let slots = Slots::divided_among(&hosts[..hosts.len() - 1]);
        for node in &nodes {
            node.set_role(Role::Shard(slots.clone()));
            let others = nodes.iter().filter(|other| *other != node);
            others.for_each(|other| node.relay_to(other));
        }
        Self { nodes, slots: Shared::new(slots), target: Shared::default() }
    }

    /// The node that has a slot, or from which it is moving.
    pub(crate) fn owner(&self, slot: u16) -> &Server {
        let slots = self.slots.lock();
        self.nodes.iter().find(|node| node.host() == slots.owner(slot)).expect("a node has it")
    }

    /// The node that a slot is moving to, if one is moving.
    pub(crate) fn target(&self) -> Option<Server> {
        self.target.lock().clone()
    }

    /// Moves a slot in the steps of a resharding, one key at a time. `pauses` are those before the keys move, while they
    /// move, until the source learns that the move is over, and until the other nodes do.
    pub(crate) async fn move_slot(&self, slot: u16, target: &Server, pauses: [Duration; 4]) {
        let (source, host) = (self.owner(slot), target.host());
        *self.target.lock() = Some(target.clone());
        target.change_slots(|slots| slots.importing = Some(slot));
        source.change_slots(|slots| slots.migrating = Some((slot, host.clone())));
        sleep(pauses[0]).await;

        let mut left = pauses[1];
        while let Some(key) = source.snapshot().into_keys().find(|key| slot_of(&key.0) == slot) {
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
        self.nodes.iter().for_each(|node| node.change_slots(|slots| slots.assign(slot, &host)));
        self.slots.lock().assign(slot, &host);
        *self.target.lock() = None;
    }
}
