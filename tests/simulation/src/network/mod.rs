//! The network: connections between processes and servers.

mod connection;
mod names;
mod pipe;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::time::Instant;

use crate::log::{Log, LogLevel};
use crate::server::Server;
use crate::shared::Shared;
pub(crate) use connection::Connection;
use pipe::Pipe;

/// Connects processes with servers.
#[derive(Debug, Clone)]
pub struct Network {
    servers: Shared<BTreeMap<String, Server>>,
    /// Exceptions to `servers`, by process and host.
    routes: Shared<BTreeMap<(String, String), Server>>,
    names: Shared<BTreeMap<String, names::Record>>,
    delays: Shared<Delays>,
    /// Processes that are far away from all servers, and the time that each of their packets takes.
    distances: Shared<BTreeMap<String, Duration>>,
    /// By host.
    handshake_times: Shared<BTreeMap<String, Duration>>,
    /// The number of attempts to connect so far. It tells connections apart in the log.
    attempts: Shared<u64>,
    log: Log,
}

/// The delays of packets.
#[derive(Debug)]
pub struct Delays {
    random: fastrand::Rng,
    /// Every packet takes at least this long.
    latency: Duration,
    /// The number of slow packets in a thousand.
    pub slow_per_mille: u32,
    /// The longest delay of a slow packet.
    pub slowest: Duration,
}

/// The network's view of a connection.
#[derive(Debug)]
pub(crate) struct Link {
    /// The process that opened it.
    pub(crate) process: String,
    pub(crate) to_server: Pipe,
    pub(crate) to_process: Pipe,
}

impl Network {
    /// Creates a fast network without servers.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with_log(seed, &Log::new(LogLevel::Off))
    }

    pub(crate) fn with_log(seed: u64, log: &Log) -> Self {
        let random = fastrand::Rng::with_seed(seed);
        let delays =
            Delays { random, latency: Duration::ZERO, slow_per_mille: 0, slowest: Duration::ZERO };
        Self {
            servers: Shared::default(),
            routes: Shared::default(),
            names: Shared::default(),
            delays: Shared::new(delays),
            distances: Shared::default(),
            handshake_times: Shared::default(),
            attempts: Shared::default(),
            log: log.clone(),
        }
    }

    /// Starts a server at `redis://host/`.
    pub fn add_server(&self, host: &str, seed: u64) -> Server {
        let server = Server::new(host, seed);
        self.point(host, &server);
        server
    }

    /// Starts the servers `kind-1` to `kind-count`.
    pub(crate) fn add_servers(&self, kind: &str, count: u32, seed: u64) -> Vec<Server> {
        (1..=count).map(|number| self.add_server(&format!("{kind}-{number}"), seed)).collect()
    }

    /// Starts servers that share one clock.
    pub(crate) fn add_related_servers(&self, kind: &str, count: u32, seed: u64) -> Vec<Server> {
        let servers = self.add_servers(kind, count, seed);
        servers[1..].iter().for_each(|server| server.share_clock_of(&servers[0]));
        servers
    }

    /// From now on, new connections to a host lead to this server.
    pub fn point(&self, host: &str, server: &Server) {
        self.servers.lock().insert(host.to_owned(), server.clone());
    }

    /// From now on, a host leads one process to this server. Breaks that process's connections to the previous server.
    pub fn reroute(&self, process: &str, host: &str, server: &Server) {
        if let Some(previous) = self.route(process, host) {
            let is_own = |id: &_| previous.process_of(*id).as_deref() == Some(process);
            previous.connections().into_iter().filter(is_own).for_each(|id| previous.cut(id));
        }
        self.routes.lock().insert((process.to_owned(), host.to_owned()), server.clone());
    }

    fn route(&self, process: &str, host: &str) -> Option<Server> {
        let own = self.routes.lock().get(&(process.to_owned(), host.to_owned())).cloned();
        own.or_else(|| self.servers.lock().get(host).cloned())
    }

    /// From now on, a host is unreachable. Open connections stay open.
    pub fn vacate(&self, host: &str) {
        self.servers.lock().remove(host);
    }

    /// Vacates all hosts that lead to a server.
    pub(crate) fn remove_server(&self, server: &Server) {
        self.servers.lock().retain(|_, other| other != server);
    }

    /// Makes some packets slow, on all connections.
    pub fn slow_down(&self, per_mille: u32, slowest: Duration) {
        let mut delays = self.delays.lock();
        (delays.slow_per_mille, delays.slowest) = (per_mille, slowest);
    }

    /// From now on, every round trip takes this much longer than on a fast network.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.delays.lock().latency = round_trip / 2;
    }

    /// From now on, each new connection to this server is silent for this long.
    pub fn set_handshake_time(&self, server: &Server, time: Duration) {
        self.handshake_times.lock().insert(server.host(), time);
    }

    /// Each packet on a new connection of this process takes this much longer. That is no fault, so it never heals.
    pub(crate) fn set_distance(&self, process: &str, distance: Duration) {
        self.distances.lock().insert(process.to_owned(), distance);
    }

    pub(crate) fn connect(&self, process: &str, host: &str) -> io::Result<Connection> {
        *self.attempts.lock() += 1;
        let number = *self.attempts.lock();
        self.log.trace(format_args!("#{number} {process} connects to {host}"));
        let server = self.route(process, host).ok_or(io::ErrorKind::HostUnreachable)?;
        let distance = self.distances.lock().get(process).copied().unwrap_or_default();
        let pipe = |name: String| Pipe::new(&name, &self.log, &self.delays, distance);
        let to_server = pipe(format!("#{number} {process} > {host}"));
        let to_process = pipe(format!("#{number} {process} < {host}"));
        let link = Link {
            process: process.to_owned(),
            to_server: to_server.clone(),
            to_process: to_process.clone(),
        };
        let handshake_time = self.handshake_times.lock().get(host).copied().unwrap_or_default();
        link.silence_until(Instant::now() + handshake_time);
        server.accept(link, Connection::new(to_server.clone(), to_process.clone()))?;
        Ok(Connection::new(to_process, to_server))
    }
}

pub(crate) fn url(server: &Server) -> String {
    format!("redis://{}/", server.host())
}

impl Delays {
    /// Returns a delay in whole milliseconds, because timers are no more precise.
    fn draw(&mut self) -> Duration {
        let jitter = if self.random.u32(0..1000) < self.slow_per_mille {
            self.slowest.mul_f64(self.random.f64())
        } else {
            Duration::from_millis(self.random.u64(0..3) / 2)
        };
        self.latency + jitter
    }
}

impl Link {
    /// Breaks the connection. Both sides notice it at once.
    pub(crate) fn cut(&self) {
        self.to_server.cut();
        self.to_process.cut();
    }

    pub(crate) fn silence_until(&self, time: Instant) {
        self.to_server.silence_until(time);
        self.to_process.silence_until(time);
    }

    pub(crate) fn delay(&self, lag: Duration) {
        self.to_server.delay(lag);
        self.to_process.delay(lag);
    }

    pub(crate) fn heal(&self) {
        self.to_server.heal();
        self.to_process.heal();
    }
}
