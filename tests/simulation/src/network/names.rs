//! A name server. Hosts without a record need no lookup.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::Network;

#[derive(Debug, Default)]
pub(super) struct Record {
    address: Option<Ipv4Addr>,
    delay: Duration,
    lookups: u64,
}

impl Network {
    /// From now on, a lookup of this name takes `delay`, and returns the address or fails.
    pub fn set_name(&self, name: &str, address: Option<Ipv4Addr>, delay: Duration) {
        self.names.lock().insert(name.to_owned(), Record { address, delay, lookups: 0 });
    }

    /// The number of lookups since the name was last set.
    #[must_use]
    pub fn lookups(&self, name: &str) -> u64 {
        self.names.lock()[name].lookups
    }

    pub(crate) fn resolve(&self, name: &str) -> (Duration, io::Result<Vec<SocketAddr>>) {
        let mut names = self.names.lock();
        let Some(record) = names.get_mut(name) else { return (Duration::ZERO, Ok(Vec::new())) };
        record.lookups += 1;
        let addresses = record.address.map(|address| vec![(address, 0).into()]);
        (record.delay, addresses.ok_or_else(|| io::Error::other("no such name")))
    }
}
