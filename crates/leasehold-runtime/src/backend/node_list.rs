//! Reads `CLUSTER NODES`. Unlike the slot map, it shows moving slots, and masters that own no slot yet.

use super::address::Address;

/// A slot whose move has begun and not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenSlot {
    /// The node owns it, and is giving it away.
    Migrating(u16),
    /// The node does not own it. A former owner can still list it as migrating, which hides whether it is importing.
    Importing(u16),
}

/// The reply of one node.
#[derive(Debug)]
pub struct NodeList {
    /// The id of that node.
    pub id: String,
    /// Its open slots. No other node shows them.
    pub open_slots: Vec<OpenSlot>,
    /// The working masters without slots.
    pub(crate) empty_masters: Vec<Address>,
}

struct Line<'a> {
    id: &'a str,
    /// `ip:port`
    address: &'a str,
    hostname: &'a str,
    flags: Vec<&'a str>,
    slots: Vec<&'a str>,
}

impl NodeList {
    /// `None` if the reply of `source` has no line about itself.
    pub(crate) fn read(text: &str, source: &Address) -> Option<Self> {
        let lines = Vec::from_iter(text.lines().filter_map(Line::read));
        let own = lines.iter().find(|line| line.flags.contains(&"myself"))?;
        let uses_hostnames = source.host_and_port().is_some_and(|(host, _)| host == own.hostname);
        let address_of = |line: &Line<'_>| {
            let address = Address::redirected(line.address, source);
            match address.host_and_port() {
                Some((_, port)) if uses_hostnames && !line.hostname.is_empty() => {
                    Address::new(line.hostname, port)
                }
                Some(_) | None => address,
            }
        };
        Some(Self {
            id: own.id.into(),
            open_slots: own.slots.iter().filter_map(|word| own.open_slot(word)).collect(),
            empty_masters: lines.iter().filter(|it| it.is_empty_master()).map(address_of).collect(),
        })
    }
}

impl<'a> Line<'a> {
    fn read(line: &'a str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let id = words.next()?;
        let mut endpoint = words.next()?.split(',');
        Some(Self {
            id,
            address: endpoint.next()?.split('@').next()?,
            hostname: endpoint.next().unwrap_or_default(),
            flags: words.next()?.split(',').collect(),
            slots: words.skip(5).collect(),
        })
    }

    fn is_empty_master(&self) -> bool {
        let is_gone = self.flags.iter().any(|it| ["fail", "noaddr", "handshake"].contains(it));
        self.flags.contains(&"master") && self.slots.is_empty() && !is_gone
    }

    fn open_slot(&self, word: &str) -> Option<OpenSlot> {
        let slot = word.strip_prefix('[')?.split_once('-')?.0.parse().ok()?;
        let range_of = |word: &&str| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
        };
        let is_owned = self.slots.iter().filter_map(range_of).any(|range| range.contains(&slot));
        Some(if is_owned { OpenSlot::Migrating(slot) } else { OpenSlot::Importing(slot) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "\
        a 10.0.0.1:7@17,one myself,master - 0 0 1 connected 0-99 [5->-b] [200-<-c] [300->-c]
        b 10.0.0.2:8@18,two master - 0 0 2 connected
        c 10.0.0.3:7@17 master - 0 0 3 connected 100-16383
        d 10.0.0.4:7@17 slave a 0 0 1 connected
        e 10.0.0.5:7@17 master,fail - 0 0 4 disconnected";

    #[test]
    fn open_slots_and_empty_masters_are_found() {
        for (asked, empty) in [("10.0.0.1", "10.0.0.2"), ("one", "two")] {
            let list = NodeList::read(NODES, &Address::new(asked, 7)).unwrap();
            assert_eq!(list.id, "a");
            assert_eq!(
                list.open_slots,
                [OpenSlot::Migrating(5), OpenSlot::Importing(200), OpenSlot::Importing(300)]
            );
            assert_eq!(list.empty_masters, [Address::new(empty, 8)]);
        }
        assert!(NodeList::read("OK", &Address::default()).is_none());
    }
}
