//! Faults of a cluster.

use std::time::Duration;

use tokio::time::Instant;

use super::Faults;
use crate::checker::Reach;
use crate::log::log;
use crate::primitive::Primitive;
use crate::server::Server;

impl Faults {
    /// Excuses failed calls, because the nodes refuse those whose keys are not all in one place. A renewal names only
    /// the keys of its hold, so a hold may be lost only if it has two. No key is lost, so it excuses no overlap.
    pub(super) fn move_slot(&mut self, span: Duration) {
        let world = self.world.clone();
        let Some(cluster) = world.cluster().filter(|_| self.is_in_place()) else { return };
        let slot = self.random.choice(world.slots()).expect("the lock has a slot");
        let source = cluster.owner(slot);
        let others = cluster.nodes.iter().filter(|node| *node != source);
        let others: Vec<_> = others.filter(|node| node.is_up()).cloned().collect();
        let Some(target) = self.random.choice(others).filter(|_| source.is_up()) else { return };
        let (from, to) = (source.host(), target.host());
        log!(world, "FAULT: slot {slot} moves from {from} to {to} within {span:?}");
        let pauses = [(); 4].map(|()| self.part_of(span / 4));
        let has_two_keys = matches!(world.primitive, Primitive::RwLock | Primitive::Semaphore);
        let reach = if has_two_keys { Reach::Everybody } else { Reach::Calls };
        self.relocate(reach, span, async move {
            world.cluster().expect("it is a cluster").move_slot(slot, &target, pauses).await;
            log!(world, "all nodes know that {to} has slot {slot}");
        });
    }

    /// Excuses nothing, because sessions get each message directly from the node that publishes it.
    pub(super) fn delay_bus(&mut self, span: Duration) {
        let servers = self.world.deployment.servers();
        let [from, to]: [Server; 2] =
            self.random.choose_multiple(servers, 2).try_into().expect("a cluster has two nodes");
        log!(
            self.world,
            "FAULT: the bus from {} to {} stalls for {span:?}",
            from.host(),
            to.host()
        );
        from.hold_messages_to(&to, Instant::now() + span);
    }
}
