//! Keeps the user's providers of rotating credentials until the builder opens the session.

use redis::StreamingCredentialsProvider;

use crate::backend::{Credentials, Topology};
use crate::config_error::ConfigError;
use crate::error::ConnectError;

#[derive(Default)]
pub(super) struct Providers {
    pub(super) of_masters: Option<Box<dyn StreamingCredentialsProvider>>,
    pub(super) of_sentinels: Option<Box<dyn StreamingCredentialsProvider>>,
}

impl Providers {
    /// Subscribes to the providers, and makes connections to the servers of `topology` log in with their credentials.
    pub(super) fn subscribe(self, mut topology: Topology) -> Result<Topology, ConnectError> {
        if self.of_sentinels.is_some() && !topology.uses_sentinels() {
            let error = ConfigError::new("sentinel_credentials", "used with sentinels", "without");
            return Err(error.into());
        }
        let subscribe = |provider| Credentials::of(provider).map_err(ConnectError::Connect);
        topology.access.of_masters = self.of_masters.map(subscribe).transpose()?;
        topology.access.of_sentinels = self.of_sentinels.map(subscribe).transpose()?;
        Ok(topology)
    }
}
