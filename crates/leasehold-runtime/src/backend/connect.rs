//! Opening a connection to a server.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::io::tcp::{TcpSettings, socket2::TcpKeepalive};
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, ProtocolVersion, RedisError,
};

use super::failure::Failure;
use crate::error::{BackendError, BackendErrorKind};

/// Room for the requests that a connection has not written yet. None may have to wait for room: the client library
/// would reserve it for callers that are not polled, and so delay all others. Only the room in use takes memory.
const MOST_REQUESTS: usize = 1 << 24;

/// How long to wait for a server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// For a connection.
    pub(crate) connect: Duration,
    /// For the reply to a call.
    pub(crate) response: Duration,
}

/// The user's settings, changed as the session needs them: RESP3, because pushes need it; no Nagle delay; and
/// keepalive, which notices a dead server.
pub(super) fn tuned(server: ConnectionInfo) -> ConnectionInfo {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(10))
        .with_interval(Duration::from_secs(3))
        .with_retries(3);
    let redis = server.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    let tcp = TcpSettings::default().set_nodelay(true).set_keepalive(keepalive);
    server.set_redis_settings(redis).set_tcp_settings(tcp)
}

/// Opens a connection. `config` may carry a receiver of pushes.
pub(super) async fn connect(
    server: &ConnectionInfo,
    within: Duration,
    config: AsyncConnectionConfig,
) -> Result<MultiplexedConnection, Failure> {
    let client = Client::open(server.clone()).map_err(Failure::connecting)?;
    // Each call has a time limit of its own, so the client library needs none for replies.
    let config = config.set_connection_timeout(Some(within)).set_response_timeout(None);
    let config = config.set_pipeline_buffer_size(MOST_REQUESTS);
    let connecting = client.get_multiplexed_async_connection_with_config(&config);
    let connecting = crate::simulation::connect(&client, &config, within, connecting);
    connecting.await.map_err(|error| unreachable(server, error))
}

/// Adds the address to the error, and a hint if only one side seems to speak TLS.
fn unreachable(server: &ConnectionInfo, error: RedisError) -> Failure {
    let failure = Failure::connecting(error.clone());
    if failure.error.kind() != BackendErrorKind::Unreachable {
        return failure;
    }
    let is_plain = matches!(server.addr(), ConnectionAddr::Tcp(..));
    let is_encrypted = matches!(server.addr(), ConnectionAddr::TcpTls { .. });
    let is_cut = error.is_connection_dropped() && !error.is_connection_refusal();
    let reason = if is_encrypted && error.is_timeout() {
        "no reply to the TLS handshake (does that port speak TLS?)".to_owned()
    } else if is_plain && is_cut {
        "the server closed the connection (does that port want TLS?)".to_owned()
    } else {
        error.to_string()
    };
    let text = format!("{}: {reason}", server.addr());
    let error = BackendError::new(BackendErrorKind::Unreachable, text).with_source(error);
    Failure { error, ..failure }
}
