//! What carries a session's calls: see `SessionBuilder::commands`.

use deadpool_redis::{Config, Pool, Runtime};
use leasehold_runtime::SessionBuilder;
use redis::Client;
use redis::aio::{ConnectionManager, ConnectionManagerConfig};

use crate::scene::TIMEOUT;

/// A session's own connection, or one of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// The session's own connection.
    Own,
    /// A connection with the default timeouts of redis-rs.
    Connection,
    /// A connection manager, with the setting that the documentation recommends.
    Manager,
    /// A pool with the default settings.
    Pool,
}

impl Transport {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Own, Self::Connection, Self::Manager, Self::Pool];

    /// Gives the session a new connection, manager or pool for this address.
    pub async fn apply(self, builder: SessionBuilder, url: &str) -> SessionBuilder {
        let client = || Client::open(url).expect("a URL");
        match self {
            Self::Own => builder,
            Self::Connection => builder
                .commands(client().get_multiplexed_async_connection().await.expect("a server")),
            Self::Manager => {
                let config = ConnectionManagerConfig::new().set_response_timeout(None);
                let config = config.set_connection_timeout(Some(TIMEOUT));
                let manager = ConnectionManager::new_with_config(client(), config);
                builder.commands(manager.await.expect("a server"))
            }
            Self::Pool => builder.commands(Self::pool(url, 4)),
        }
    }

    /// A pool for this address, with at most `size` connections.
    #[must_use]
    pub fn pool(url: &str, size: usize) -> Pool {
        let builder = Config::from_url(url).builder().expect("a URL");
        builder.max_size(size).runtime(Runtime::Tokio1).build().expect("a pool")
    }
}
