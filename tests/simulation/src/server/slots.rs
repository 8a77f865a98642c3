//! What one node of a cluster knows about the slots, and how it redirects calls. This follows the cluster specification
//! and Redis 7, and shares no code with leasehold's router.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_runtime::simulation::mark;
use leasehold_testing::Data;

use super::{PORT, bulk};

const SLOTS: u16 = 16_384;

/// One node's view of the cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slots {
    /// The first slot of each range, and the host of its primary.
    owners: BTreeMap<u16, String>,
    /// The address of each node that is no longer at its first host.
    pub(crate) addresses: BTreeMap<String, String>,
    /// The replica of each primary that has one.
    pub(crate) replicas: BTreeMap<String, String>,
    /// The id of a node consists of its first host and this number.
    pub(crate) generation: u32,
    /// A slot that leaves this node, and the host that it goes to.
    pub(crate) migrating: Option<(u16, String)>,
    /// A slot that is on its way to this node.
    pub(crate) importing: Option<u16>,
}

impl Slots {
    /// Gives each host a range of the same size.
    pub(crate) fn divided_among(hosts: &[String]) -> Self {
        let firsts = (0..SLOTS).step_by(usize::from(SLOTS).div_ceil(hosts.len()));
        let owners = firsts.zip(hosts.iter().cloned()).collect();
        Self { owners, ..Self::default() }
    }

    pub(crate) fn owner(&self, slot: u16) -> &str {
        self.owners.range(..=slot).next_back().expect("a range begins at slot 0").1
    }

    /// Gives a slot to a host, which also ends its move.
    pub(crate) fn assign(&mut self, slot: u16, host: &str) {
        if slot + 1 < SLOTS {
            self.owners.insert(slot + 1, self.owner(slot + 1).to_owned());
        }
        self.owners.insert(slot, host.to_owned());
        self.migrating.take_if(|(migrating, _)| *migrating == slot);
        self.importing.take_if(|importing| *importing == slot);
    }

    /// A primary and its replica swap their roles.
    pub(crate) fn fail_over(&mut self, primary: &str) {
        let replica = self.replicas.remove(primary).expect("it has a replica");
        for owner in self.owners.values_mut().filter(|owner| *owner == primary) {
            owner.clone_from(&replica);
        }
        self.replicas.insert(replica, primary.to_owned());
    }

    pub(crate) fn address_of<'a>(&'a self, host: &'a str) -> &'a str {
        self.addresses.get(host).map_or(host, String::as_str)
    }

    /// The reply to `CLUSTER SLOTS`.
    pub(super) fn describe(&self) -> String {
        let mut ranges: Vec<_> = self.owners.iter().collect();
        ranges.dedup_by_key(|(_, host)| *host);
        let ends = ranges.iter().skip(1).map(|(first, _)| **first).chain([SLOTS]);
        let mut reply = format!("*{}\r\n", ranges.len());
        for ((first, host), end) in ranges.iter().zip(ends) {
            let nodes: Vec<_> = [*host].into_iter().chain(self.replicas.get(*host)).collect();
            reply += &format!("*{}\r\n:{first}\r\n:{}\r\n", 2 + nodes.len(), end - 1);
            for node in nodes {
                let id = bulk(&format!("{node}#{}", self.generation));
                reply += &format!("*3\r\n{}:{PORT}\r\n{id}", bulk(self.address_of(node)));
            }
        }
        reply
    }

    /// Returns the error with which the node `host` refuses a call, or `None` if it runs the call. `is_asking`: the
    /// previous command was `ASKING`.
    pub(super) fn refusal(
        &self,
        host: &str,
        keys: &[&[u8]],
        is_asking: bool,
        data: &Data<'_>,
    ) -> Option<String> {
        let slot = slot_of(keys.first()?);
        if keys.iter().any(|key| slot_of(key) != slot) {
            return Some("CROSSSLOT Keys in request don't hash to the same slot".to_owned());
        }
        let try_again = || "TRYAGAIN Multiple keys request during rehashing of slot".to_owned();
        let has = |key: &&[u8]| data.contains(key);
        if let Some((_, target)) = self.migrating.as_ref().filter(|(moving, _)| *moving == slot) {
            return match keys.iter().filter(|key| has(key)).count() {
                0 => Some(format!("ASK {slot} {}:{PORT}", self.address_of(target))),
                found => (found < keys.len()).then(try_again),
            };
        }
        if is_asking && self.importing == Some(slot) {
            mark("a call followed ASK");
            let has_several = BTreeSet::from_iter(keys).len() > 1;
            return (has_several && !keys.iter().all(has)).then(try_again);
        }
        let owner = self.owner(slot);
        (owner != host).then(|| format!("MOVED {slot} {}:{PORT}", self.address_of(owner)))
    }
}

/// The slot of a key: the CRC-16 of its hash tag, or of the whole key if it has none.
pub(crate) fn slot_of(key: &[u8]) -> u16 {
    let after_brace = key.splitn(2, |byte| *byte == b'{').nth(1).unwrap_or_default();
    let hashed = match after_brace.iter().position(|byte| *byte == b'}') {
        Some(0) | None => key,
        Some(length) => &after_brace[..length],
    };
    let mut sum = 0_u16;
    for bit in hashed.iter().flat_map(|byte| (0..8).rev().map(move |place| byte >> place & 1)) {
        sum = sum << 1 ^ if sum >> 15 == u16::from(bit) { 0 } else { 0x1021 };
    }
    sum % SLOTS
}

#[cfg(test)]
mod tests {
    use leasehold_testing::{Bytes, Item, Server, Value};

    use super::*;

    const KEYS: [&[u8]; 2] = [b"{foo}1", b"{foo}2"];

    /// The slot of `foo`, as `CLUSTER KEYSLOT` returns it.
    const SLOT: u16 = 12_182;

    fn two_nodes() -> Slots {
        Slots::divided_among(&["a".to_owned(), "b".to_owned()])
    }

    /// The reply of a node that has the first `count` of the keys, to a call with both.
    fn refusal(slots: &Slots, host: &str, count: usize, is_asking: bool) -> Option<String> {
        let mut server = Server::new();
        let item = Item { value: Value::String(Bytes(Vec::new())), expires_ms: None };
        KEYS[..count].iter().for_each(|key| server.insert(&Bytes::from(*key), &item));
        slots.refusal(host, &KEYS, is_asking, &server.data())
    }

    #[test]
    fn source_runs_only_calls_whose_keys_it_has() {
        let slots = Slots { migrating: Some((SLOT, "a".to_owned())), ..two_nodes() };
        assert_eq!(refusal(&slots, "b", 2, false), None);
        assert!(refusal(&slots, "b", 1, false).unwrap().starts_with("TRYAGAIN"));
        assert_eq!(refusal(&slots, "b", 0, false).unwrap(), "ASK 12182 a:6379");
    }

    #[test]
    fn target_needs_asking_and_all_keys() {
        let slots = Slots { importing: Some(SLOT), ..two_nodes() };
        assert_eq!(refusal(&slots, "a", 2, true), None);
        assert!(refusal(&slots, "a", 1, true).unwrap().starts_with("TRYAGAIN"));
        assert_eq!(refusal(&slots, "a", 2, false).unwrap(), "MOVED 12182 b:6379");
    }

    #[test]
    fn moved_slot_leaves_its_neighbours_in_place() {
        let mut slots = two_nodes();
        slots.assign(SLOT, "a");
        assert_eq!([SLOT - 1, SLOT, SLOT + 1].map(|slot| slots.owner(slot)), ["b", "a", "b"]);
        slots.assign(SLOT, "b");
        assert_eq!(slots.describe(), two_nodes().describe());
    }
}
