//! Reads the servers of a session from the configuration of a deadpool-redis pool.

use deadpool_redis::{cluster, sentinel};
use redis::{ConnectionAddr, ConnectionInfo};

use super::builder::SessionBuilder;
use super::server::Server;
use crate::backend::Topology;
use crate::config_error::ConfigError;
use crate::error::ConnectError;
use crate::unquoted::unquoted;

/// The three configurations of deadpool-redis. Other crates can't name this trait.
#[diagnostic::on_unimplemented(note = "pass a reference to the `Config` that creates the pool")]
pub trait DeadpoolConfig {
    fn session_builder(&self) -> Result<SessionBuilder, ConnectError>;
}

impl DeadpoolConfig for deadpool_redis::Config {
    fn session_builder(&self) -> Result<SessionBuilder, ConnectError> {
        let urls = self.url.as_ref().map(std::slice::from_ref);
        let mut servers = servers(urls, self.connection.as_ref().map(std::slice::from_ref))?;
        Ok(SessionBuilder::new(Topology::server(servers.remove(0))))
    }
}

impl DeadpoolConfig for cluster::Config {
    fn session_builder(&self) -> Result<SessionBuilder, ConnectError> {
        let nodes = servers(self.urls.as_deref(), self.connections.as_deref())?;
        if let Some(setting) = nodes.iter().find_map(|node| difference(&nodes[0], node)) {
            return Err(refused(&format!("gives the nodes of its cluster different {setting}")));
        }
        Topology::cluster(nodes).map(SessionBuilder::new)
    }
}

impl DeadpoolConfig for sentinel::Config {
    fn session_builder(&self) -> Result<SessionBuilder, ConnectError> {
        let sentinels = servers(self.urls.as_deref(), self.connections.as_deref())?;
        let host = unquoted(&self.master_name).to_owned();
        if host.is_empty() {
            return Err(refused("has an empty master_name"));
        }
        let node = self.node_connection_info.clone().unwrap_or_default();
        let port = 0; // The sentinels name the real host and port.
        let addr = match node.tls_mode {
            None => deadpool_redis::ConnectionAddr::Tcp(host, port),
            Some(mode) => {
                let insecure = matches!(mode, sentinel::TlsMode::Insecure);
                deadpool_redis::ConnectionAddr::TcpTls { host, port, insecure }
            }
        };
        let redis = node.redis_connection_info.unwrap_or_default();
        let master = deadpool_redis::ConnectionInfo { addr, redis };
        Topology::sentinels(sentinels, master.into()).map(SessionBuilder::new)
    }
}

/// Returns at least one server. A pool that is not configured uses localhost, where each machine would get locks of its own
/// (I1).
fn servers(
    urls: Option<&[String]>,
    connections: Option<&[deadpool_redis::ConnectionInfo]>,
) -> Result<Vec<ConnectionInfo>, ConnectError> {
    match (urls, connections) {
        (Some(_), Some(_)) => Err(refused(
            "has both a URL and a connection: set one of them to None (Config::default() has a connection)",
        )),
        (None | Some([]), None | Some([])) => Err(refused("names no server: set its URL")),
        (None, Some([only])) if is_default(only) => {
            Err(refused("has only its default server: set its URL, even if that is localhost"))
        }
        (Some(urls), None) => urls.iter().map(|url| url.parse::<Server>()?.read()).collect(),
        (None, Some(connections)) => Ok(connections.iter().cloned().map(Into::into).collect()),
    }
}

/// Whether this is the connection of a `Config::default()`, which a missing section or a misspelt variable leaves.
fn is_default(connection: &deadpool_redis::ConnectionInfo) -> bool {
    let deadpool_redis::ConnectionInfo { addr, redis } = connection;
    matches!(addr, deadpool_redis::ConnectionAddr::Tcp(host, 6379 | 26379) if host == "127.0.0.1")
        && (redis.db, &redis.username, &redis.password) == (0, &None, &None)
}

/// The settings of `node` that contradict those of the `first`, which apply to all. A later node may leave out the database.
fn difference(first: &ConnectionInfo, node: &ConnectionInfo) -> Option<&'static str> {
    let tls = |node: &ConnectionInfo| {
        let ConnectionAddr::TcpTls { insecure, .. } = node.addr() else { return None };
        Some(*insecure)
    };
    let (one, other) = (first.redis_settings(), node.redis_settings());
    let differences = [
        (one.username().unwrap_or("default") != other.username().unwrap_or("default"), "users"),
        (one.password() != other.password(), "passwords"),
        (one.db() != other.db() && other.db() != 0, "databases"),
        (tls(first) != tls(node), "TLS settings"),
    ];
    differences.into_iter().find_map(|(differs, setting)| differs.then_some(setting))
}

fn refused(fault: &str) -> ConnectError {
    ConfigError::of_address(format_args!("the pool's Config {fault}")).into()
}
