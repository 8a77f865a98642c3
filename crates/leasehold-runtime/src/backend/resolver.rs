//! Resolves host names, so that a slow name server does not keep a session from a healthy Redis.
//!
//! With one dead name server, every lookup takes longer than a connection may. The system's resolver cannot be
//! cancelled either, so each attempt to connect would leave a thread behind. Therefore:
//!
//! - A name has at most one lookup running. It always finishes, and all connections share its answer.
//! - Once that lookup is slow, connections use the addresses of the previous answer.
//! - I1: by now, those may lead to a former master, or to somebody else's server. Unless the lookup confirms all of them,
//!   it *revokes* them, which closes these connections.
//!
//! This is no cache: a new connection starts a lookup, unless one is running or has just revoked addresses.

use std::collections::HashMap;
use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use redis::io::AsyncDNSResolver;
use redis::{ConnectionAddr, RedisError, RedisFuture, RedisResult};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::clock::{Moment, now};
use crate::sync::Mutex;

/// A lookup is slow after this long, or after a quarter of the connect timeout if that is shorter.
const SLOW_LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

/// The connections that replace revoked ones have this long to use the same answer. If each needed another slow lookup,
/// a name with rotating addresses would close them again and again.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// A session that has resolved this many names forgets their addresses.
const MAX_NAMES: usize = 1024;

/// The latest lookup of each name.
#[derive(Default)]
pub(super) struct Resolver(Mutex<HashMap<String, Lookup>>);

#[derive(Clone)]
struct Lookup {
    began: Moment,
    answer: watch::Receiver<Option<Answer>>,
    /// The previous answer, unless that lookup has failed.
    previous: Option<Resolved>,
}

#[derive(Clone)]
struct Answer {
    addresses: RedisResult<Vec<SocketAddr>>,
    /// Connections that begin later need another lookup.
    expires: Moment,
}

/// The addresses for one connection. A Unix socket has none.
#[derive(Clone, Default)]
pub(super) struct Resolved {
    pub(super) addresses: Vec<SocketAddr>,
    /// Cancelled if the connection has to be closed, because its addresses were outdated.
    pub(super) revoked: CancellationToken,
}

impl Resolver {
    /// Returns the addresses of a server, in at most `within`.
    pub(super) async fn resolve(
        &self,
        server: &ConnectionAddr,
        within: Duration,
    ) -> RedisResult<Resolved> {
        let Some((host, port)) = host_and_port(server) else { return Ok(Resolved::default()) };
        let mut resolved = match host.parse::<IpAddr>() {
            Ok(ip) => Resolved::new(vec![(ip, port).into()]),
            Err(_) => self.join_lookup(host)?.wait(within).await?,
        };
        for address in &mut resolved.addresses {
            address.set_port(port);
        }
        Ok(resolved)
    }

    /// Whether connections to this server are waiting for a lookup, and have no addresses to fall back on.
    pub(super) fn is_pending(&self, server: &ConnectionAddr) -> bool {
        let lookups = self.0.lock();
        let lookup = host_and_port(server).and_then(|(host, _)| lookups.get(host));
        lookup.is_some_and(|lookup| lookup.is_running() && lookup.previous.is_none())
    }

    /// Returns the current lookup of a name, and starts one if necessary.
    fn join_lookup(&self, host: &str) -> io::Result<Lookup> {
        let mut lookups = self.0.lock();
        let previous = match lookups.get(host) {
            Some(lookup) if !lookup.has_expired() => return Ok(lookup.clone()),
            Some(lookup) => lookup.answer.borrow().clone().and_then(|it| it.addresses.ok()),
            None => None,
        };
        if lookups.len() >= MAX_NAMES {
            lookups.retain(|_, lookup| lookup.is_running());
        }
        let lookup = Lookup::start(host, previous.map(Resolved::new))?;
        lookups.insert(host.to_owned(), lookup.clone());
        Ok(lookup)
    }
}

impl Lookup {
    fn start(host: &str, previous: Option<Resolved>) -> io::Result<Self> {
        let (sender, answer) = watch::channel(None);
        let lookup = Self { began: now(), answer, previous: previous.clone() };
        let finish = move |answer: io::Result<Vec<SocketAddr>>| {
            let current = answer.as_deref().unwrap_or_default();
            let outdated =
                previous.filter(|it| it.addresses.iter().any(|it| !current.contains(it)));
            let has_moved = outdated.is_some() && answer.is_ok();
            let expires = if has_moved { now().plus(RECONNECT_TIMEOUT) } else { Moment::FIRST };
            let addresses = answer.map_err(|error| lookup_failed(&error));
            sender.send_replace(Some(Answer { addresses, expires }));
            if let Some(outdated) = outdated {
                outdated.revoked.cancel();
            }
        };
        crate::simulation::resolve(host, finish, ask_system)?;
        Ok(lookup)
    }

    fn is_running(&self) -> bool {
        self.answer.borrow().is_none()
    }

    fn has_expired(&self) -> bool {
        self.answer.borrow().as_ref().is_some_and(|answer| answer.expires.passed())
    }

    async fn wait(mut self, within: Duration) -> RedisResult<Resolved> {
        let slow_at = self.began.plus(SLOW_LOOKUP_TIMEOUT.min(within / 4));
        let limit = if self.previous.is_some() { slow_at.left() } else { within };
        drop(timeout(limit, self.answer.wait_for(Option::is_some)).await);
        let answer = self.answer.borrow().clone();
        match answer {
            Some(answer) => answer.addresses.map(Resolved::new),
            None => self.previous.ok_or_else(lookup_timed_out),
        }
    }
}

impl Resolved {
    fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, revoked: CancellationToken::new() }
    }
}

/// Hands the addresses to redis-rs, which still needs the name for TLS.
impl AsyncDNSResolver for Resolved {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _host: &'b str,
        _port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(ready(Ok(Box::new(self.addresses.iter().copied()) as _)))
    }
}

/// Runs a lookup on a thread of its own. In tokio's blocking pool, it would delay the end of the caller's runtime.
fn ask_system(
    host: &str,
    finish: impl FnOnce(io::Result<Vec<SocketAddr>>) + Send + 'static,
) -> io::Result<()> {
    let query = (host.to_owned(), 0);
    let run = move || finish(query.to_socket_addrs().map(Iterator::collect));
    std::thread::Builder::new().name("leasehold-dns".to_owned()).spawn(run).map(drop)
}

fn host_and_port(server: &ConnectionAddr) -> Option<(&str, u16)> {
    let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) = server
    else {
        return None;
    };
    Some((host, *port))
}

fn lookup_failed(cause: &io::Error) -> RedisError {
    io::Error::new(cause.kind(), format!("the DNS lookup failed: {cause}")).into()
}

pub(super) fn lookup_timed_out() -> RedisError {
    io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out").into()
}
