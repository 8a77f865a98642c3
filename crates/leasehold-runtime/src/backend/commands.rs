//! The connection that a user gives to a session for its commands, or that the session takes out of the user's pool.

use std::fmt;
use std::time::Duration;

use redis::aio::{ConnectionLike, MultiplexedConnection};

use super::failure::Failure;
use crate::event::Events;

/// Carries acquires and releases in place of a connection of the session's own. See
/// [`SessionBuilder::commands`](crate::SessionBuilder::commands).
pub struct Commands(Source);

enum Source {
    Connection(Connection),
    #[cfg(feature = "deadpool")]
    Pool(deadpool_redis::Pool),
}

impl Commands {
    /// Returns the user's connection, or takes one out of the pool for good.
    #[cfg_attr(not(feature = "deadpool"), expect(unused_variables, reason = "there are no pools"))]
    pub(super) async fn connection(
        &self,
        within: Duration,
        events: &Events,
    ) -> Result<Connection, Failure> {
        match &self.0 {
            Source::Connection(connection) => Ok(connection.clone()),
            #[cfg(feature = "deadpool")]
            Source::Pool(pool) => take(pool, within, events).await,
        }
    }
}

/// Prints a placeholder, because a pool's settings may contain a password (I19).
impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Commands(..)")
    }
}

impl From<MultiplexedConnection> for Commands {
    fn from(connection: MultiplexedConnection) -> Self {
        Self(Source::Connection(Connection::without_timeout(connection)))
    }
}

#[cfg(feature = "connection-manager")]
impl From<redis::aio::ConnectionManager> for Commands {
    fn from(manager: redis::aio::ConnectionManager) -> Self {
        Self(Source::Connection(Connection::Manager(manager)))
    }
}

#[cfg(feature = "deadpool")]
impl From<deadpool_redis::Pool> for Commands {
    fn from(pool: deadpool_redis::Pool) -> Self {
        Self(Source::Pool(pool))
    }
}

/// A connection of the session or of the user. Clones share it.
#[derive(Clone)]
pub(super) enum Connection {
    Multiplexed(MultiplexedConnection),
    #[cfg(feature = "connection-manager")]
    Manager(redis::aio::ConnectionManager),
}

impl Connection {
    /// Each call has a time limit of its own, which that of redis-rs would cut short. The user's clones keep theirs.
    fn without_timeout(mut connection: MultiplexedConnection) -> Self {
        connection.set_response_timeout(Duration::MAX);
        Self::Multiplexed(connection)
    }

    pub(super) fn as_client(&mut self) -> &mut (dyn ConnectionLike + Send) {
        match self {
            Self::Multiplexed(connection) => connection,
            #[cfg(feature = "connection-manager")]
            Self::Manager(manager) => manager,
        }
    }
}

/// The pool forgets the connection, so the user can neither change it later nor wait for it.
#[cfg(feature = "deadpool")]
async fn take(
    pool: &deadpool_redis::Pool,
    within: Duration,
    events: &Events,
) -> Result<Connection, Failure> {
    use deadpool_redis::PoolError;

    use crate::error::{BackendError, BackendErrorKind, Cause};
    use crate::event::Event;

    let failure = |why: &str| Failure::new(BackendError::new(BackendErrorKind::Pool, why));
    match tokio::time::timeout(within, pool.get()).await {
        Ok(Ok(lent)) => Ok(Connection::without_timeout(deadpool_redis::Connection::take(lent))),
        Ok(Err(PoolError::Backend(error))) => Err(Failure::connecting(error)),
        Ok(Err(PoolError::Timeout(_))) | Err(_) => {
            let status = pool.status();
            let why = if status.size >= status.max_size && status.available == 0 {
                events.emit(&Event::PoolExhausted { size: status.max_size });
                "all of its connections are in use"
            } else {
                "it could neither open nor reuse one in time"
            };
            Err(failure(why).because(Cause::Exhausted))
        }
        Ok(Err(error)) => Err(failure(&error.to_string())),
    }
}
