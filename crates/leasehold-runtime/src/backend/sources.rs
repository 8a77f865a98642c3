//! The nodes of a cluster that a session asks for the masters, and in which order.
//!
//! Lookups rotate through the server that answered last, the masters, and the *seeds*: the addresses that
//! the user has configured. All of these servers may be replaced over time, so the session also discovers *fallbacks*:
//! the replicas. They come last, because this client may be unable to reach them. A seed is never dropped.

use super::address::Address;

/// Each fallback that is silent prolongs a failing lookup by a connect timeout.
const MAX_FALLBACKS: usize = 8;

pub(super) struct Sources {
    seeds: Vec<Address>,
    /// Never empty.
    rotation: Vec<Address>,
    fallbacks: Vec<Address>,
}

impl Sources {
    pub(super) fn new(seeds: Vec<Address>) -> Self {
        Self { rotation: seeds.clone(), seeds, fallbacks: Vec::new() }
    }

    pub(super) fn seeds(&self) -> &[Address] {
        &self.seeds
    }

    /// The servers of the rotation, and the remaining fallbacks.
    pub(super) fn in_order(&self) -> [Vec<Address>; 2] {
        let fallbacks = self.fallbacks.iter().filter(|it| !self.rotation.contains(it));
        [self.rotation.clone(), fallbacks.cloned().collect()]
    }

    /// Whether the session knows only one server.
    pub(super) fn is_single(&self) -> bool {
        self.rotation.len() + self.fallbacks.len() == 1
    }

    pub(super) fn rotate(&mut self) {
        self.rotation.rotate_left(1);
    }

    /// The next lookup begins with this server.
    pub(super) fn prefer(&mut self, server: Address) {
        self.rotation.retain(|other| *other != server);
        self.rotation.insert(0, server);
    }

    /// Begins a new rotation with the `source` that has answered.
    pub(super) fn answered(&mut self, source: Address, masters: &[Address]) {
        self.rotation = vec![source];
        for other in masters.iter().chain(&self.seeds) {
            if !self.rotation.contains(other) {
                self.rotation.push(other.clone());
            }
        }
    }

    pub(super) fn set_fallbacks(&mut self, servers: impl IntoIterator<Item = Address>) {
        self.fallbacks.clear();
        for server in servers {
            let is_new = !self.seeds.contains(&server) && !self.fallbacks.contains(&server);
            if is_new && self.fallbacks.len() < MAX_FALLBACKS {
                self.fallbacks.push(server);
            }
        }
    }

    /// Keeps only the seeds, in their present order.
    pub(super) fn forget(&mut self) {
        self.rotation.retain(|server| self.seeds.contains(server));
        self.fallbacks.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fallbacks_are_bounded_and_displace_no_seed() {
        let seed = Address::new("host", 0);
        let mut sources = Sources::new(vec![seed.clone()]);
        sources.set_fallbacks((0..100).map(|port| Address::new("host", port)));
        sources.rotate();
        let [rotation, fallbacks] = sources.in_order();
        assert_eq!(rotation, [seed]);
        assert_eq!(fallbacks.len(), MAX_FALLBACKS);
        assert_eq!(fallbacks[0], Address::new("host", 1));
    }
}
