//! Faults of a cluster.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Faults;
use crate::checker::Reach;
use crate::log::log;
use crate::primitive::Primitive;
use crate::promises::Promise;
use crate::server::{Role, Server, Slots};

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
        let joins = !cluster.has_slots(&target);
        if joins {
            world.checker.master_joins(&to, Instant::now() + span);
        }
        self.relocate(reach, span, async move {
            world.cluster().expect("it is a cluster").move_slot(slot, &target, pauses).await;
            if joins {
                world.checker.master_joins(&to, Instant::now());
            }
            log!(world, "all nodes know that {to} has slot {slot}");
        });
    }

    /// A node restarts at a new address, and names its former one for a while. Excuses the same as a server that is down.
    pub(super) fn move_node(&mut self, span: Duration) {
        drop(self.vacate_address(span));
    }

    /// The same, and a node of another cluster gets the former address for good. That excuses nothing more.
    pub(super) fn reuse_address(&mut self, span: Duration) {
        let Some(former) = self.vacate_address(span) else { return };
        log!(self.world, "FAULT: a node of another cluster gets the address {former}");
        let host = format!("foreign-{former}");
        let foreign = self.world.network.add_server(&host, self.random.u64(..));
        foreign.set_role(Role::Shard(Slots::divided_among(&[host])));
        let checker = self.world.checker.clone();
        foreign.before_each_call(move |_| {
            let problem = format_args!("a call for a lock has reached another cluster");
            checker.case(Promise::Exclusion).fails_if(true, problem);
        });
        self.world.network.point(&former, &foreign);
    }

    /// Moves a node, and returns its former address. The first node stays, because new sessions begin at its address.
    fn vacate_address(&mut self, span: Duration) -> Option<String> {
        let world = self.world.clone();
        let cluster = world.cluster().filter(|_| self.is_in_place())?;
        let node = self.random.choice(&cluster.nodes[1..])?.clone();
        let address = format!("pod-{}", self.random.u32(..));
        log!(world, "FAULT: {} moves to {address}, and announces it after {span:?}", node.host());
        let former = cluster.move_node(&node, &address);
        self.relocate(Reach::Everybody, span, async move {
            sleep(span).await;
            world.cluster().expect("it is a cluster").announce(&node);
        });
        Some(former)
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
