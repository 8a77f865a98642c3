//! Checks that a new connection leads to the expected server, because another one may have taken over its address.

use std::sync::Arc;

use leasehold_lua::Reply;
use redis::aio::MultiplexedConnection;

use super::address::Address;
use super::failure::Failure;
use super::health::ServerHealth;
use super::roster::Roster;
use super::script;
use super::slots::{CLUSTER_SLOTS, read_map};
use crate::error::BackendErrorKind;

/// What a server has to show before any call uses a connection to it.
pub(super) enum IdentityCheck {
    /// A slot map that matches the known nodes of the session's cluster.
    ClusterNode(Arc<Roster>, Address),
    /// The run id under which this sentinel was discovered.
    Sentinel(String),
}

impl IdentityCheck {
    /// Takes at most one round trip.
    pub(super) async fn check(
        &self,
        connection: &mut MultiplexedConnection,
        health: &ServerHealth,
    ) -> Result<(), Failure> {
        match self {
            Self::ClusterNode(roster, server) if roster.is_exempt(server) => Ok(()),
            Self::ClusterNode(roster, server) => {
                let reply = ask(connection, &CLUSTER_SLOTS).await?;
                let is_member =
                    read_map(&reply, server).is_some_and(|map| roster.admits(&map, server));
                // Older connections may still run scripts on a foreign server. Their replies must not make the
                // session's own cluster look healthy.
                health.set_foreign(!is_member);
                is_member.then_some(()).ok_or_else(|| foreign(server))
            }
            Self::Sentinel(id) => match ask(connection, &[b"SENTINEL", b"MYID"]).await? {
                Reply::Bytes(shown) if shown == id.as_bytes() => Ok(()),
                Reply::Bytes(_) | Reply::Nil | Reply::Int(_) | Reply::List(_) => {
                    Err(Failure::no_master("another server has the address of a sentinel"))
                }
            },
        }
    }
}

/// The failure for a server of another cluster. To callers, the node that used to have this address is unreachable.
pub(super) fn foreign(server: &Address) -> Failure {
    Failure::no_master(&format!("{server} is not a node of this session's cluster"))
}

/// Sends a command. Returns nil if this kind of server does not support the command.
async fn ask(connection: &mut MultiplexedConnection, words: &[&[u8]]) -> Result<Reply, Failure> {
    use BackendErrorKind::{Server, Unsupported};
    match script::send(connection, script::plain(words), false).await {
        Err(it) if !it.is_transient() && matches!(it.error.kind(), Server | Unsupported) => {
            Ok(Reply::Nil)
        }
        // The calls that wait for this connection have not been sent.
        reply => reply.map_err(|failure| Failure { may_have_run: false, ..failure }),
    }
}
