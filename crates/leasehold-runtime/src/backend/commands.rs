//! The connection or pool that a user gives to a session for its commands.

use std::time::Duration;

use redis::aio::{ConnectionLike, MultiplexedConnection};

use super::failure::Failure;
use crate::event::Events;

/// Carries acquires and releases in place of a connection of the session's own. See
/// [`SessionBuilder::commands`](crate::SessionBuilder::commands).
#[derive(Debug)]
pub struct Commands {
    pub(super) connection: Option<Connection>,
    pub(super) pool: Option<Pool>,
}

impl Commands {
    pub(crate) fn reporting_to(self, events: &Events) -> Self {
        Self { pool: self.pool.map(|pool| Pool { events: events.clone(), ..pool }), ..self }
    }
}

/// The user's pool, and where to report that it is too small.
pub(super) struct Pool {
    connections: Lender,
    #[cfg_attr(not(feature = "deadpool"), expect(dead_code, reason = "there are no pools"))]
    events: Events,
}

#[cfg(feature = "deadpool")]
type Lender = deadpool_redis::Pool;

/// Without the feature `deadpool` there are no pools.
#[cfg(not(feature = "deadpool"))]
type Lender = std::convert::Infallible;

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pool(..)")
    }
}

/// A connection of the session or of the user. Clones share it.
#[derive(Clone)]
pub(super) enum Connection {
    Multiplexed(MultiplexedConnection),
    #[cfg(feature = "connection-manager")]
    Manager(redis::aio::ConnectionManager),
    /// Lent by a pool, and returned when the last clone is dropped.
    #[cfg(feature = "deadpool")]
    Pooled(
        MultiplexedConnection,
        #[expect(dead_code, reason = "held, not read")] std::sync::Arc<deadpool_redis::Connection>,
    ),
}

impl From<MultiplexedConnection> for Commands {
    fn from(connection: MultiplexedConnection) -> Self {
        Self { connection: Some(Connection::Multiplexed(connection)), pool: None }
    }
}

#[cfg(feature = "connection-manager")]
impl From<redis::aio::ConnectionManager> for Commands {
    fn from(manager: redis::aio::ConnectionManager) -> Self {
        Self { connection: Some(Connection::Manager(manager)), pool: None }
    }
}

#[cfg(feature = "deadpool")]
impl From<deadpool_redis::Pool> for Commands {
    fn from(pool: deadpool_redis::Pool) -> Self {
        Self { connection: None, pool: Some(Pool { connections: pool, events: Events::default() }) }
    }
}

impl Connection {
    pub(super) fn as_client(&mut self) -> &mut (dyn ConnectionLike + Send) {
        match self {
            Self::Multiplexed(connection) => connection,
            #[cfg(feature = "connection-manager")]
            Self::Manager(manager) => manager,
            #[cfg(feature = "deadpool")]
            Self::Pooled(connection, _) => connection,
        }
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connection(..)")
    }
}

/// Checks out a connection. The session keeps it for a long time, so the pool's last connection is detached from the
/// pool, which can then open a replacement.
#[cfg(feature = "deadpool")]
pub(super) async fn check_out(pool: &Pool, within: Duration) -> Result<Connection, Failure> {
    use deadpool_redis::PoolError;

    use crate::error::{BackendError, BackendErrorKind, Cause};
    let lent = tokio::time::timeout(within, pool.connections.get()).await;
    let status = pool.connections.status();
    let is_exhausted = status.size >= status.max_size && status.available == 0;
    if is_exhausted && !pool.connections.is_closed() {
        pool.events.emit(&crate::event::Event::PoolExhausted { size: status.max_size });
    }
    let failure = |why: &str| Failure::new(BackendError::new(BackendErrorKind::Pool, why));
    match lent {
        Ok(Ok(lent)) if is_exhausted => {
            Ok(Connection::Multiplexed(deadpool_redis::Connection::take(lent)))
        }
        Ok(Ok(lent)) => {
            let connection: MultiplexedConnection = (*lent).clone();
            Ok(Connection::Pooled(connection, lent.into()))
        }
        Ok(Err(PoolError::Backend(error))) => Err(Failure::connecting(error)),
        Ok(Err(PoolError::Timeout(_))) | Err(_) => {
            Err(failure("all of its connections are in use").because(Cause::Exhausted))
        }
        Ok(Err(error)) => Err(failure(&error.to_string())),
    }
}

#[cfg(not(feature = "deadpool"))]
pub(super) async fn check_out(pool: &Pool, _: Duration) -> Result<Connection, Failure> {
    match pool.connections {}
}
