//! Finds out why a server has closed a new connection, or has not completed it.
//!
//! redis-rs reports all of these alike: a server at its client limit, a port that requires TLS, a proxy without a
//! master, and a proxy that does not know `HELLO`. To distinguish them in the error message, this module probes the
//! server over up to two raw connections, which carry no credentials (I19).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use redis::ConnectionAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a diagnosis may delay the next attempt to connect.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(1);

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
const HELLO: &[u8] = b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n";

/// A minimal TLS 1.2 `ClientHello`, in parts: headers, the random value, and an empty session id with one cipher suite.
const TLS_CLIENT_HELLO: [&[u8]; 3] =
    [b"\x16\x03\x01\x00\x2d\x01\x00\x00\x29\x03\x03", &[0; 32], b"\x00\x00\x02\xc0\x2f\x01\x00"];

/// What a diagnosis has found so far.
#[derive(Default)]
pub(super) struct Findings {
    /// The server has accepted a connection.
    pub(super) is_listening: bool,
    /// The cause, if the server has shown one. An error of the server begins with its code.
    pub(super) cause: Option<String>,
}

/// Examines a server for up to `within`. `found` keeps its findings even if this future is dropped.
pub(super) async fn run(
    server: &ConnectionAddr,
    addresses: &[SocketAddr],
    within: Duration,
    found: &mut Findings,
) {
    if crate::simulation::is_running() {
        found.is_listening = true; // The simulated network has no black holes.
        return;
    }
    let examining = async {
        let stream = open(server, addresses).await.ok()?;
        found.is_listening = true;
        examine(stream, server, addresses).await.ok()?
    };
    found.cause = timeout(within.min(DIAGNOSIS_TIMEOUT), examining).await.unwrap_or_default();
}

async fn examine(
    mut stream: Box<dyn Transport>,
    server: &ConnectionAddr,
    addresses: &[SocketAddr],
) -> io::Result<Option<String>> {
    let reply = ask(&mut stream, PING).await;
    let speaks_redis = matches!(reply[..], [b'+' | b'-', ..]);
    let cause = match (speaks_redis, matches!(server, ConnectionAddr::TcpTls { .. })) {
        (true, true) => "that port does not speak TLS: use redis://",
        (false, true) => return Ok(None),
        (false, false) => {
            let reply = ask(&mut open(server, addresses).await?, &TLS_CLIENT_HELLO.concat()).await;
            // A TLS alert or handshake record.
            let speaks_tls = matches!(reply[..], [0x15 | 0x16, 3, ..]);
            return Ok(speaks_tls.then(|| "that port wants TLS: use rediss://".into()));
        }
        // The server answers both commands now, so the failure was transient.
        (true, false) if !ask(&mut stream, HELLO).await.is_empty() => return Ok(None),
        (true, false) if reply.starts_with(b"-") && !reply.starts_with(b"-NOAUTH") => {
            let error = String::from_utf8_lossy(&reply[1..]);
            return Ok(error.trim_end().split(". ").next().map(str::to_owned));
        }
        (true, false) => {
            "it answers PING, but closes the connection on HELLO, as twemproxy does; such a proxy is not supported"
        }
    };
    Ok(Some(cause.into()))
}

trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for S {}

async fn open(server: &ConnectionAddr, addresses: &[SocketAddr]) -> io::Result<Box<dyn Transport>> {
    Ok(match server {
        ConnectionAddr::Tcp(..) | ConnectionAddr::TcpTls { .. } => {
            Box::new(TcpStream::connect(addresses).await?)
        }
        #[cfg(unix)]
        ConnectionAddr::Unix(path) => Box::new(tokio::net::UnixStream::connect(path).await?),
        _ => return Err(io::ErrorKind::Unsupported.into()),
    })
}

/// Returns the start of the reply, or nothing if the connection has ended.
async fn ask(stream: &mut Box<dyn Transport>, request: &[u8]) -> Vec<u8> {
    // A server that has closed the connection may have sent its reason before.
    drop(stream.write_all(request).await);
    let mut reply = Vec::with_capacity(4096);
    drop(stream.read_buf(&mut reply).await);
    reply
}
