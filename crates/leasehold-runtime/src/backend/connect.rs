//! Opens connections for calls and subscriptions, and turns a failure to connect into an error that names its cause.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::select_ok;
use redis::aio::{MultiplexedConnection, PubSub};
use redis::io::tcp::{TcpSettings, socket2::TcpKeepalive};
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, ErrorKind, ProtocolVersion,
    RedisError, RedisResult,
};
use tokio_util::sync::CancellationToken;

use super::address::Address;
use super::endpoint::{Endpoint, is_encrypted};
use super::failure::Failure;
use super::resolver::{Resolved, lookup_timed_out};
use super::slow_handshakes::{EXTENDED_TIMEOUT, has_moved};
use super::{diagnosis, tls};
use crate::clock::{Moment, now, sleep_until};
use crate::error::{BackendError, BackendErrorKind};

/// The capacity of a connection's request buffer, in effect unbounded. If requests had to wait for space, redis-rs
/// would reserve it for callers that are not being polled, and so delay all others. Unused capacity takes no memory.
const MAX_REQUESTS: usize = 1 << 24;

/// A handshake that has outlasted the connect timeout looks its host name up this often.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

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
///
/// A linger time of zero makes the kernel drop the unsent data of a closed connection. Otherwise it would retransmit
/// that for minutes, and an acquire could take its lock long after it has failed (I9).
pub(super) fn tuned(server: ConnectionInfo) -> ConnectionInfo {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(10))
        .with_interval(Duration::from_secs(3))
        .with_retries(3);
    let redis = server.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    let tcp = TcpSettings::default().set_nodelay(true).set_keepalive(keepalive);
    server.set_redis_settings(redis).set_tcp_settings(tcp.set_linger_time(Duration::ZERO))
}

/// A new connection.
pub(super) struct Connected<C> {
    pub(super) connection: C,
    /// See [`Resolved::revoked`].
    pub(super) revoked: CancellationToken,
}

/// Opens a connection. `config` may carry a receiver of pushes.
pub(super) async fn connect(
    server: &Endpoint,
    within: Duration,
    config: AsyncConnectionConfig,
) -> Result<Connected<MultiplexedConnection>, Failure> {
    #[cfg(feature = "token-based-authentication")]
    if let Some(credentials) = &server.credentials {
        return Box::pin(open_with(credentials, server, within, config)).await;
    }
    open(server, within, config).await
}

/// Opens a connection that logs in again whenever the credentials change. If the server refuses the current
/// credentials, they may be about to rotate, so this waits up to half of the remaining time for new credentials and
/// retries.
#[cfg(feature = "token-based-authentication")]
async fn open_with(
    credentials: &super::credentials::Credentials,
    server: &Endpoint,
    within: Duration,
    config: AsyncConnectionConfig,
) -> Result<Connected<MultiplexedConnection>, Failure> {
    let end = now().plus(within);
    let config = config.set_credentials_provider(credentials.clone());
    loop {
        let tried = credentials.current();
        match open(server, end.left(), config.clone()).await {
            Err(failure) if failure.error.kind() == BackendErrorKind::Auth => {
                if !credentials.replace(&tried, end.left() / 2).await {
                    return Err(Failure { error: credentials.explain(failure.error), ..failure });
                }
            }
            outcome => return outcome,
        }
    }
}

async fn open(
    server: &Endpoint,
    within: Duration,
    config: AsyncConnectionConfig,
) -> Result<Connected<MultiplexedConnection>, Failure> {
    let client = Client::open(server.info.clone()).map_err(Failure::connecting)?;
    let due = now().plus(within);
    let (resolved, within) = resolve(server, within).await?;
    // Each call has a time limit of its own, so the client library needs none for replies.
    let config = config.set_connection_timeout(Some(within)).set_response_timeout(None);
    let config = config.set_pipeline_buffer_size(MAX_REQUESTS).set_dns_resolver(resolved.clone());
    let connecting = client.get_multiplexed_async_connection_with_config(&config);
    let connecting =
        crate::simulation::connect(&client, &config, &resolved.addresses, within, connecting);
    Box::pin(explained(server, &resolved, due, within, connecting)).await
}

/// Opens a dedicated Pub/Sub connection, as RESP2 requires. It cannot log in again, so the server may close it when its
/// credentials expire. The next connection then uses the new credentials.
pub(super) async fn connect_pubsub(
    server: &Endpoint,
    within: Duration,
) -> Result<Connected<PubSub>, Failure> {
    let due = now().plus(within);
    let (resolved, within) = resolve(server, within).await?;
    let info = server.with_current_credentials();
    // redis-rs takes no resolver for such a connection. With TLS it needs the name, and so looks it up a second time.
    let targets = if is_encrypted(&info) || resolved.addresses.is_empty() {
        vec![info]
    } else {
        resolved.addresses.iter().map(|it| info.clone().set_addr(numeric(it))).collect()
    };
    let open = |target| Box::pin(async { Client::open(target)?.get_async_pubsub().await });
    let connecting = tokio::time::timeout(within, select_ok(targets.into_iter().map(open)));
    let connecting = async { Ok(connecting.await.map_err(std::io::Error::from)??.0) };
    Box::pin(explained(server, &resolved, due, within, connecting)).await
}

fn numeric(address: &SocketAddr) -> ConnectionAddr {
    let host = match address {
        SocketAddr::V6(it) if it.scope_id() != 0 => format!("{}%{}", it.ip(), it.scope_id()),
        SocketAddr::V4(_) | SocketAddr::V6(_) => address.ip().to_string(),
    };
    ConnectionAddr::Tcp(host, address.port())
}

/// Returns the addresses of a server, and the time that is left to connect.
async fn resolve(server: &Endpoint, within: Duration) -> Result<(Resolved, Duration), Failure> {
    let end = now().plus(within);
    let resolved = server.resolver.resolve(server.info.addr(), within).await;
    let resolved = resolved.map_err(|error| unreachable(&server.info, error, None))?;
    if let Some(slow) = &server.slow_handshakes {
        slow.end_if_moved(&Address::of(&server.info), &resolved.addresses);
    }
    Ok((resolved, server.connect_timeout(end.left())))
}

/// Resolves if a new address ends the extension after `due`, so that an extended handshake does not delay a failover.
async fn until_moved(server: &Endpoint, resolved: &Resolved, due: Moment) {
    loop {
        sleep_until(due.max(now()).plus(LOOKUP_INTERVAL)).await;
        if let Ok((current, within)) = resolve(server, LOOKUP_INTERVAL).await
            && has_moved(&resolved.addresses, &current.addresses)
            && within < EXTENDED_TIMEOUT
        {
            return;
        }
    }
}

/// The failure for a caller that stops waiting for a connection to this server.
pub(super) fn not_connected_in_time(server: &Endpoint) -> Failure {
    if server.resolver.is_pending(server.info.addr()) {
        return unreachable(&server.info, lookup_timed_out(), None);
    }
    Failure::connecting_timed_out()
}

/// Awaits `connecting`, which must time out after `within`, and counts as slow after `due`. If the error hides its cause,
/// runs a [`diagnosis`].
async fn explained<C>(
    endpoint: &Endpoint,
    resolved: &Resolved,
    due: Moment,
    within: Duration,
    connecting: impl Future<Output = RedisResult<C>>,
) -> Result<Connected<C>, Failure> {
    let end = now().plus(within);
    let server = &endpoint.info;
    let mut found = diagnosis::Findings::default();
    // A plaintext port mistakes a TLS handshake for an incomplete command, and never replies. Start the diagnosis
    // halfway, because no time is left for it after the timeout.
    let early_diagnosis = async {
        if is_encrypted(server) {
            tokio::time::sleep(within / 2).await;
            diagnosis::run(server.addr(), &resolved.addresses, end.left(), &mut found).await;
        }
        std::future::pending().await
    };
    let connected = tokio::select! {
        biased;
        connected = connecting => connected,
        never = early_diagnosis => never,
        () = until_moved(endpoint, resolved, due) => return Err(Failure::connecting_timed_out()),
    };
    if let Some(slow) = &endpoint.slow_handshakes {
        if due.passed() {
            // A port without TLS listens too, but more time would not help.
            let is_listening = found.is_listening && found.cause.is_none();
            slow.record(Address::of(server), &resolved.addresses, is_listening);
        } else if connected.is_ok() {
            slow.end(&Address::of(server));
        }
    }
    let error = match connected {
        Ok(_) if resolved.revoked.is_cancelled() => {
            std::io::Error::other("its address is outdated").into()
        }
        Ok(connection) => return Ok(Connected { connection, revoked: resolved.revoked.clone() }),
        Err(error) => without_password(error),
    };
    if is_closed_by_server(&error) || error.kind() == ErrorKind::Parse {
        diagnosis::run(server.addr(), &resolved.addresses, end.left(), &mut found).await;
    }
    let cause =
        found.cause.or_else(|| error.is_timeout().then(|| "the connection timed out".into()));
    Err(unreachable(server, error, cause))
}

/// Whether the server has accepted the connection, and closed it.
fn is_closed_by_server(error: &RedisError) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    tls::io_error(error).is_some_and(|error| {
        matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
    })
}

/// I19: a server that does not know `HELLO` or `AUTH` repeats their arguments in its error.
fn without_password(error: RedisError) -> RedisError {
    let before = error.detail().and_then(|detail| detail.split_once(", with args beginning with"));
    match (error.code(), before) {
        (Some(code), Some((before, _))) => {
            redis::make_extension_error(code.to_owned(), Some(before.to_owned()))
        }
        _ => error,
    }
}

/// Adds the address and the cause to an error. Uses the cause that a diagnosis has `found`, or else the likeliest
/// cause.
fn unreachable(server: &ConnectionInfo, error: RedisError, found: Option<String>) -> Failure {
    if let Some(cause) = tls::unusable_setting(&error) {
        let error = BackendError::new(BackendErrorKind::Tls, cause).with_source(error);
        return Failure::new(error);
    }
    let failure = Failure::connecting(error.clone());
    let login = server.redis_settings();
    if error.code() == Some("NOAUTH") && login.username().is_some() && login.password().is_none() {
        let text = "the address has a user but no password; a password alone is written as redis://:password@host";
        let error = BackendError::new(BackendErrorKind::Auth, text).with_source(error);
        return Failure { error, ..failure };
    }
    if failure.error.kind() != BackendErrorKind::Unreachable {
        return failure;
    }
    let reason = match found {
        // Only the server's own refusal is final. Anything else may have been a coincidence.
        Some(refusal) if refusal.starts_with("DENIED") => {
            return Failure {
                error: BackendError::new(BackendErrorKind::Auth, refusal),
                ..failure
            };
        }
        Some(cause) => cause,
        None if is_closed_by_server(&error) => {
            // Before the handshake of TLS, a server cannot say that it is full.
            let full = if is_encrypted(server) { ", or a server that is full" } else { "" };
            format!(
                "it closed the connection without a reply, as a proxy does while it has no master{full}"
            )
        }
        None if error.kind() == ErrorKind::Parse => {
            "that port does not speak the protocol of Redis".into()
        }
        None => error.to_string(),
    };
    let text = format!("{}: {reason}", server.addr());
    Failure { error: failure.error.reworded(text).with_source(error), ..failure }
}
