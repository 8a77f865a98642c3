//! A master with replicas, monitored by sentinels.

use super::{NODE_TIMEOUT, TIMEOUT, ask, start_together, wait_for_replicas};
use crate::{Authority, Server, ServerBuilder, eventually};

/// The name that the sentinels use for the master.
const SERVICE: &str = "orders";

/// A master with two replicas and three sentinels, on free ports of 127.0.0.1. All processes end when this is dropped,
/// and also when the test's process is killed.
#[derive(Debug)]
pub struct Sentinels {
    servers: Vec<Server>,
    sentinels: Vec<Server>,
}

impl Sentinels {
    /// Starts all servers, and returns when they know each other and the replicas have copied the master's data. The
    /// first server is the master.
    pub async fn start() -> Self {
        let master = server(None);
        let port = master.addr().port().to_string();
        let mut servers = vec![master];
        servers.extend(start_together(2, || server(Some(&port))));
        wait_for_replicas(&servers[1..]).await;
        let sentinels = start_together(3, || sentinel(&port, 2).start());
        let all = Self { servers, sentinels };
        all.wait_until_stable().await;
        all
    }

    /// Starts one master and one sentinel, which use TLS with clients and with each other.
    pub async fn start_with_tls(authority: &Authority) -> Self {
        let master = Server::builder().tls(authority).start();
        let sentinel = sentinel(&master.addr().port().to_string(), 1).tls(authority);
        let sentinel = sentinel.arg("--tls-replication", "yes").start();
        let all = Self { servers: vec![master], sentinels: vec![sentinel] };
        all.wait_until_stable().await;
        all
    }

    /// The name of the master for the sentinels.
    #[must_use]
    pub fn service(&self) -> &'static str {
        SERVICE
    }

    /// The URLs of the sentinels.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.sentinels.iter().map(Server::url).collect()
    }

    /// The sentinels.
    #[must_use]
    pub fn sentinels(&self) -> &[Server] {
        &self.sentinels
    }

    /// The master and its replicas. A failover does not change their order.
    #[must_use]
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// The number of the server that is the master now, according to the first sentinel.
    pub async fn master(&self) -> usize {
        let port = master_port(&self.sentinels[0]).await.expect("the sentinel answers");
        let place = self.servers.iter().position(|server| server.addr().port() == port);
        place.expect("one of these servers")
    }

    /// Waits until all other servers follow the master, which may change in the meantime. The sentinels take over 20 s
    /// to replace a master that has become a replica, and almost as long to attach a stray server.
    pub async fn wait_until_reunited(&self) {
        eventually(2 * TIMEOUT, "the master has all replicas", async || {
            let master = &self.servers[self.master().await];
            let info: String = ask(master, &["INFO", "replication"]).await.unwrap_or_default();
            let replicas = info.matches("state=online").count();
            info.contains("role:master") && replicas == self.servers.len() - 1
        })
        .await;
        wait_for_replicas(&self.servers).await;
    }

    async fn wait_until_stable(&self) {
        let others = (self.servers.len() - 1, self.sentinels.len() - 1);
        for sentinel in &self.sentinels {
            eventually(TIMEOUT, "the sentinels know all servers and agree", async || {
                let known = known_servers(sentinel).await;
                let port = master_port(sentinel).await;
                known == Some(others) && port == master_port(&self.sentinels[0]).await
            })
            .await;
        }
        wait_for_replicas(&self.servers).await;
    }
}

fn server(replica_of: Option<&str>) -> Server {
    let builder = Server::builder()
        .arg("--repl-diskless-sync-delay", "0")
        .arg("--repl-ping-replica-period", "1");
    match replica_of {
        Some(port) => builder.replica_of(port).start(),
        None => builder.start(),
    }
}

fn sentinel(port: &str, quorum: usize) -> ServerBuilder {
    let down_after = NODE_TIMEOUT.as_millis();
    Server::builder().sentinel(format!(
        "sentinel monitor {SERVICE} 127.0.0.1 {port} {quorum}\n\
             sentinel down-after-milliseconds {SERVICE} {down_after}\n\
             sentinel failover-timeout {SERVICE} 3000\n\
             sentinel parallel-syncs {SERVICE} 2\n"
    ))
}

/// The port of the master, according to this sentinel.
async fn master_port(sentinel: &Server) -> Option<u16> {
    let command = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE];
    let address: Option<(String, u16)> = ask(sentinel, &command).await.ok()?;
    address.map(|(_, port)| port)
}

/// How many replicas and other sentinels this sentinel knows. `None` if it reports a problem with the master.
async fn known_servers(sentinel: &Server) -> Option<(usize, usize)> {
    let command = ["SENTINEL", "MASTER", SERVICE];
    let fields: std::collections::HashMap<String, String> = ask(sentinel, &command).await.ok()?;
    let number = |name: &str| fields.get(name)?.parse().ok();
    let is_healthy = fields.get("flags").is_some_and(|flags| flags == "master");
    is_healthy.then_some((number("num-slaves")?, number("num-other-sentinels")?))
}
