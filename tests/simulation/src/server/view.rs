//! Reads the data of several servers as if one server had all of it.

use std::time::Duration;

use leasehold_testing::Data;

use super::Server;

/// The data of servers that have no key in common, such as the shards of a cluster. The methods are those of [`Data`].
#[derive(Debug)]
pub(crate) struct View<'a>(Vec<Data<'a>>);

impl View<'_> {
    /// Reads the data without a copy, at this time of the servers' clock. `read` must not use the servers.
    pub(crate) fn read<R>(
        servers: &[Server],
        time: Duration,
        read: impl FnOnce(&View<'_>) -> R,
    ) -> R {
        let mut states: Vec<_> = servers.iter().map(|server| server.0.lock()).collect();
        states.iter_mut().for_each(|state| state.redis.set_time(time));
        read(&View(states.iter_mut().map(|state| state.redis.data()).collect()))
    }

    pub(crate) fn lasting_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().flat_map(Data::lasting_keys)
    }

    pub(crate) fn shows_no_subscriber(&self, channel: &[u8]) -> bool {
        self.0.iter().all(|data| data.shows_no_subscriber(channel))
    }

    pub(crate) fn fields(&self, key: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.0.iter().flat_map(move |data| data.fields(key))
    }

    pub(crate) fn field(&self, key: &[u8], field: &[u8]) -> Option<&[u8]> {
        self.0.iter().find_map(|data| data.field(key, field))
    }

    pub(crate) fn members(&self, key: &[u8]) -> impl Iterator<Item = (&[u8], f64)> {
        self.0.iter().flat_map(move |data| data.members(key))
    }

    pub(crate) fn score(&self, key: &[u8], member: &[u8]) -> Option<f64> {
        self.0.iter().find_map(|data| data.score(key, member))
    }
}
