//! The slots of a cluster: which server is the master of a slot.

use std::ops::RangeInclusive;
use std::sync::Arc;

use leasehold_lua::Reply;
use leasehold_lua::slots::SLOTS;
pub(super) use leasehold_lua::slots::slot_of;

use super::address::Address;

/// The command that asks a node for its slot map.
pub(crate) const CLUSTER_SLOTS: [&[u8]; 2] = [b"CLUSTER", b"SLOTS"];

const MAX_SLOT: u16 = SLOTS - 1;

/// The master of each range of slots. The first range that contains a slot counts.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Slots(Vec<(RangeInclusive<u16>, Address)>);

impl Slots {
    /// One master has every slot.
    pub(super) fn all_at(master: Address) -> Self {
        Self(vec![(0..=MAX_SLOT, master)])
    }

    /// The masters of a slot map.
    pub(super) fn of(map: &[ClusterNode]) -> Self {
        Self(map.iter().filter_map(|it| Some((it.slots.clone()?, it.address.clone()))).collect())
    }

    /// Each range with its master. If no master is known, that is one range with an empty address.
    pub(super) fn into_ranges(self) -> Vec<(RangeInclusive<u16>, Address)> {
        if self.0.is_empty() { Self::all_at(Address::default()).0 } else { self.0 }
    }

    pub(super) fn count_ranges(&self) -> usize {
        self.0.len()
    }

    pub(super) fn ranges_of(&self, master: &Address) -> Vec<RangeInclusive<u16>> {
        self.0.iter().filter(|(_, it)| it == master).map(|(slots, _)| slots.clone()).collect()
    }

    /// The address is empty if the master is unknown.
    pub(super) fn master_of(&self, slot: u16) -> Address {
        let found = self.0.iter().find(|(slots, _)| slots.contains(&slot));
        found.map(|(_, master)| master.clone()).unwrap_or_default()
    }

    /// How many slots have no master. This is exact after a lookup, when no ranges overlap.
    pub(super) fn unassigned(&self) -> usize {
        let assigned = self.0.iter().map(|(slots, _)| slots.len()).sum();
        usize::from(SLOTS).saturating_sub(assigned)
    }

    /// Records that a slot has moved to `master`.
    pub(super) fn assign(&mut self, slot: u16, master: Address) {
        self.0.insert(0, (slot..=slot, master));
    }

    /// Every server that is the master of some slot, each once.
    pub(super) fn masters(&self) -> Vec<Address> {
        let mut masters = Vec::new();
        for (_, master) in &self.0 {
            if *master != Address::default() && !masters.contains(master) {
                masters.push(master.clone());
            }
        }
        masters
    }
}

/// The id of a cluster node, which stays the same across restarts.
pub(super) type NodeId = Arc<[u8]>;

/// An entry of a slot map. A node has one for each range that it serves or replicates.
pub(super) struct ClusterNode {
    pub(super) id: Option<NodeId>,
    pub(super) address: Address,
    /// `None` for a replica.
    pub(super) slots: Option<RangeInclusive<u16>>,
}

impl ClusterNode {
    #[cfg(test)]
    pub(super) fn sole_master(address: Address) -> Self {
        Self { id: None, address, slots: Some(0..=MAX_SLOT) }
    }

    pub(super) fn serves(&self, slot: u16) -> bool {
        self.slots.as_ref().is_some_and(|slots| slots.contains(&slot))
    }
}

/// Reads the reply of `source` to `CLUSTER SLOTS`, without the nodes that have no address. Returns `None` if the reply is
/// malformed.
pub(super) fn read_map(reply: &Reply, source: &Address) -> Option<Vec<ClusterNode>> {
    let Reply::List(ranges) = reply else { return None };
    let is_one_machine = is_one_machine(ranges);
    let read = |node: &[Reply], slots| {
        let address = match node {
            // The node should announce a host name, and has none. It need not be on the host that was asked.
            [Reply::Bytes(host), port, ..] if host == b"?" => {
                let ip = ip_of(node)?;
                let host = if is_one_machine { Reply::Nil } else { ip.clone() };
                read_address(&[host, port.clone()], source)?
            }
            _ => read_address(node, source)?,
        };
        let id = match node {
            [_, _, Reply::Bytes(id), ..] if !id.is_empty() => Some(id.as_slice().into()),
            _ => None,
        };
        Some(ClusterNode { id, address, slots })
    };
    let mut map = Vec::new();
    for range in ranges {
        let [Reply::Int(first), Reply::Int(last), Reply::List(master), replicas @ ..] =
            items(range)
        else {
            return None;
        };
        let range = u16::try_from(*first).ok()?..=u16::try_from(*last).ok()?;
        if range.is_empty() || *range.end() > MAX_SLOT {
            return None;
        }
        map.extend(read(master, Some(range)));
        map.extend(replicas.iter().filter_map(|replica| read(items(replica), None)));
    }
    Some(map)
}

/// Whether `source` names itself as the master of a slot, in its reply to `CLUSTER SLOTS`.
pub(crate) fn claims_slot(reply: &Reply, source: &Address, slot: u16) -> bool {
    read_map(reply, source).is_some_and(|map| Slots::of(&map).master_of(slot) == *source)
}

/// How many masters have slots in the reply of `source` to `CLUSTER SLOTS`.
pub(crate) fn count_masters(reply: &Reply, source: &Address) -> usize {
    Slots::of(&read_map(reply, source).unwrap_or_default()).masters().len()
}

/// Whether a reply to `CLUSTER SLOTS` lists a node as `?`: it should announce a host name, and has none.
pub(crate) fn has_unnamed_node(reply: &Reply) -> bool {
    let mut nodes = items(reply).iter().flat_map(|range| items(range).iter().skip(2));
    nodes.any(|node| matches!(items(node), [Reply::Bytes(host), ..] if host == b"?"))
}

/// The items of a list. Other replies have none.
pub(super) fn items(list: &Reply) -> &[Reply] {
    if let Reply::List(items) = list { items } else { &[] }
}

/// A value in a list of names and values.
pub(super) fn field<'a>(pairs: &'a Reply, name: &str) -> Option<&'a Reply> {
    let has_name =
        |pair: &&[Reply; 2]| matches!(&pair[0], Reply::Bytes(it) if it == name.as_bytes());
    items(pairs).as_chunks().0.iter().find(has_name).map(|pair| &pair[1])
}

/// The IP address in a node's metadata. Redis omits it there if the node announces the IP address as its endpoint.
fn ip_of(node: &[Reply]) -> Option<&Reply> {
    field(node.get(3)?, "ip")
}

/// Whether all masters and replicas have the same IP address. Then the host that was asked leads to each of them.
fn is_one_machine(ranges: &[Reply]) -> bool {
    let nodes = ranges.iter().flat_map(|range| items(range).iter().skip(2));
    let ips: Vec<_> = nodes.map(|node| ip_of(items(node))).collect();
    ips.windows(2).all(|pair| pair[0] == pair[1])
}

/// Reads host and port from a reply of `server`. A node that does not know its own host leaves it out: it is the host
/// at which that node was reached.
pub(super) fn read_address(parts: &[Reply], server: &Address) -> Option<Address> {
    let [host, port, ..] = parts else { return None };
    let host = match host {
        Reply::Bytes(host) if host == b"?" => return None,
        Reply::Bytes(host) if !host.is_empty() => std::str::from_utf8(host).ok()?,
        Reply::Bytes(_) | Reply::Nil => server.host_and_port()?.0,
        Reply::Int(_) | Reply::List(_) => return None,
    };
    let port = match port {
        Reply::Int(port) => u16::try_from(*port).ok()?,
        Reply::Bytes(port) => std::str::from_utf8(port).ok()?.parse().ok()?,
        Reply::Nil | Reply::List(_) => return None,
    };
    Some(Address::new(host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: i64, last: i64, host: &str, port: i64) -> Reply {
        let node = |host: &str, port| {
            Reply::List(vec![Reply::Bytes(host.into()), Reply::Int(port), Reply::Nil])
        };
        let master = node(host, port);
        let replica = node("10.0.0.9", 9);
        Reply::List(vec![Reply::Int(first), Reply::Int(last), master, replica])
    }

    #[test]
    fn slots_belong_to_the_masters_in_the_reply() {
        let reply = Reply::List(vec![range(0, 8_191, "10.0.0.1", 7), range(8_192, 16_383, "", 8)]);
        let mut slots = Slots::of(&read_map(&reply, &Address::new("10.0.0.2", 1)).unwrap());
        slots.assign(5, Address::new("10.0.0.3", 7));
        let masters = [4, 5, 6, 8_192].map(|slot| slots.master_of(slot).to_string());
        assert_eq!(masters, ["10.0.0.1:7", "10.0.0.3:7", "10.0.0.1:7", "10.0.0.2:8"]);
        assert_eq!((slots.masters().len(), Slots::default().master_of(5)), (3, Address::default()));
    }

    #[test]
    fn node_without_a_host_name_is_found_by_its_ip() {
        let masters = |ips: [Option<&str>; 2]| {
            let range = |slot, ip: Option<&str>| {
                let details = ip.into_iter().flat_map(|ip| ["ip", ip]);
                let details = Reply::List(details.map(|it| Reply::Bytes(it.into())).collect());
                let node =
                    vec![Reply::Bytes(b"?".into()), Reply::Int(7 + slot), Reply::Nil, details];
                Reply::List(vec![Reply::Int(slot), Reply::Int(slot), Reply::List(node)])
            };
            let reply = Reply::List(vec![range(0, ips[0]), range(1, ips[1])]);
            let slots = Slots::of(&read_map(&reply, &Address::new("asked", 7)).unwrap());
            [0, 1].map(|slot| slots.master_of(slot).to_string())
        };
        assert_eq!(masters([Some("10.0.0.1"), Some("10.0.0.2")]), ["10.0.0.1:7", "10.0.0.2:8"]);
        assert_eq!(masters([Some("10.0.0.1"), Some("10.0.0.1")]), ["asked:7", "asked:8"]);
        assert_eq!(masters([Some("10.0.0.1"), None]), ["10.0.0.1:7", ""]);
    }

    #[test]
    fn malformed_reply_is_refused() {
        let node = Address::new("10.0.0.1", 1);
        let beyond = Reply::List(vec![range(0, 16_384, "10.0.0.1", 7)]);
        for reply in [Reply::Nil, beyond, Reply::List(vec![Reply::Int(1)])] {
            assert!(read_map(&reply, &node).is_none());
        }
    }
}
