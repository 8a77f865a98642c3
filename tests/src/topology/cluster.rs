//! A Redis Cluster.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use redis::aio::MultiplexedConnection;

use super::{NODE_TIMEOUT, TIMEOUT, ask, run_command, start_together, wait_for_replicas};
use crate::server::is_valkey_9;
use crate::{Authority, FaultProxy, Server, ServerBuilder, eventually};

/// How many slots there are.
const SLOTS: usize = 16_384;

/// A cluster on free ports of 127.0.0.1. The masters share the slots evenly, and each has the same number of replicas.
/// All processes end when this is dropped, and also when the test's process is killed.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Server>,
}

impl Cluster {
    /// Starts a cluster, and returns when it serves all slots and every replica has its master's data. The masters are
    /// the first nodes.
    pub async fn start(masters: usize, replicas_each: usize) -> Self {
        Self::of(masters, replicas_each, || node().start()).await
    }

    /// Starts a cluster without replicas, whose nodes use TLS with clients and with each other.
    pub async fn start_with_tls(masters: usize, authority: &Authority) -> Self {
        let node = || node().tls(authority).arg("--tls-cluster", "yes").start();
        Self::of(masters, 0, node).await
    }

    async fn of(masters: usize, replicas_each: usize, node: impl Fn() -> Server + Sync) -> Self {
        let cluster = Self { nodes: start_together(masters * (1 + replicas_each), node) };
        for (number, node) in cluster.nodes.iter().enumerate() {
            run_command(node, &["CLUSTER", "SET-CONFIG-EPOCH", &(number + 1).to_string()]).await;
            if number < masters {
                let (first, last) = (SLOTS * number / masters, SLOTS * (number + 1) / masters - 1);
                let range = [first.to_string(), last.to_string()];
                run_command(node, &["CLUSTER", "ADDSLOTSRANGE", &range[0], &range[1]]).await;
            }
        }
        for other in &cluster.nodes[1..] {
            cluster.meet(other).await;
        }
        cluster.wait_until_connected().await;
        for number in masters..cluster.nodes.len() {
            let master = cluster.id(number % masters).await;
            run_command(&cluster.nodes[number], &["CLUSTER", "REPLICATE", &master]).await;
        }
        cluster.wait_until_stable().await;
        cluster
    }

    /// How many databases a cluster has. Only Valkey 9 and later allow several.
    #[must_use]
    pub fn databases() -> u32 {
        static DATABASES: LazyLock<u32> = LazyLock::new(|| if is_valkey_9() { 4 } else { 1 });
        *DATABASES
    }

    /// All nodes, masters and replicas.
    #[must_use]
    pub fn nodes(&self) -> &[Server] {
        &self.nodes
    }

    /// The URLs of all nodes.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(Server::url).collect()
    }

    /// Waits until all nodes run, serve all slots and agree on their masters, and every replica has its master's data.
    pub async fn wait_until_stable(&self) {
        let agreed = async || {
            let first = view_of(&self.nodes[0]).await;
            for node in &self.nodes {
                if first.is_none() || view_of(node).await != first {
                    return false;
                }
            }
            true
        };
        eventually(TIMEOUT, "the nodes agree and serve all slots", agreed).await;
        wait_for_replicas(&self.nodes).await;
    }

    /// The number of the node that has the slot of this key, according to the first running node.
    pub async fn master_of(&self, key: &[u8]) -> usize {
        let slot = self.slot_of(key).await;
        let view = slots_of(self.any()).await.expect("CLUSTER SLOTS");
        let (_, port) = view.range(..=slot).next_back().expect("the slot has a master");
        let place = self.nodes.iter().position(|node| node.addr().port() == *port);
        place.expect("a node of this cluster")
    }

    /// The slot of a key.
    pub async fn slot_of(&self, key: &[u8]) -> u16 {
        let mut connection = self.any().connection().await;
        let mut command = redis::cmd("CLUSTER");
        command.arg("KEYSLOT").arg(key);
        command.query_async(&mut connection).await.expect("CLUSTER KEYSLOT")
    }

    async fn masters(&self) -> Vec<&Server> {
        let view = slots_of(self.any()).await.expect("CLUSTER SLOTS");
        let is_master = |node: &&Server| view.values().any(|port| *port == node.addr().port());
        self.nodes.iter().filter(|node| node.is_running()).filter(is_master).collect()
    }

    /// One mutex name for each master, in the order of the masters. All names begin with `prefix`.
    pub async fn name_for_each_master(&self, prefix: &str) -> Vec<String> {
        let mut found = vec![String::new(); self.masters().await.len()];
        for number in 0.. {
            let name = format!("{prefix}-{number}");
            let master = self.master_of(&crate::scene::keys(&name).holds).await;
            if found[master].is_empty() {
                found[master] = name;
            }
            if found.iter().all(|name| !name.is_empty()) {
                break;
            }
        }
        found
    }

    /// All keys of all masters.
    pub async fn keys(&self) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        for master in self.masters().await {
            keys.extend(master.keys().await);
        }
        keys
    }

    /// Moves the slot of this key to another node, with all its keys.
    pub async fn move_slot_of(&self, key: &[u8], to: usize) {
        self.begin_move(key, to).await;
        self.finish_move(key, to).await;
    }

    /// Begins to move the slot of this key. From now on, the cluster refuses calls with several keys of the slot.
    pub async fn begin_move(&self, key: &[u8], to: usize) {
        let (from, slot) = (self.master_of(key).await, self.slot_of(key).await.to_string());
        let ids = [self.id(from).await, self.id(to).await];
        run_command(&self.nodes[to], &["CLUSTER", "SETSLOT", &slot, "IMPORTING", &ids[0]]).await;
        run_command(&self.nodes[from], &["CLUSTER", "SETSLOT", &slot, "MIGRATING", &ids[1]]).await;
    }

    /// Moves the keys of the slot, and then the slot itself.
    pub async fn finish_move(&self, key: &[u8], to: usize) {
        let (from, slot) = (self.master_of(key).await, self.slot_of(key).await);
        let (mut source, port) =
            (self.nodes[from].connection().await, self.nodes[to].addr().port());
        while move_keys(&mut source, slot, port).await > 0 {}
        let (slot, id) = (slot.to_string(), self.id(to).await);
        for node in [&self.nodes[to], &self.nodes[from]] {
            run_command(node, &["CLUSTER", "SETSLOT", &slot, "NODE", &id]).await;
        }
    }

    /// Starts another master without slots, and returns its number.
    pub async fn add_master(&mut self) -> usize {
        self.nodes.push(node().start());
        let number = self.nodes.len() - 1;
        self.meet(&self.nodes[number]).await;
        self.wait_until_connected().await;
        let knows_slots = async || view_of(&self.nodes[number]).await.is_some();
        eventually(TIMEOUT, "the new master knows all slots", knows_slots).await;
        number
    }

    /// Starts a proxy for each node. The nodes announce the proxies' addresses, so a session that connects to one proxy
    /// reaches all nodes through theirs.
    pub async fn behind_proxies(&self) -> Vec<FaultProxy> {
        let proxies: Vec<_> = self.nodes.iter().map(FaultProxy::to).collect();
        for (node, proxy) in self.nodes.iter().zip(&proxies) {
            let port = proxy.addr().port().to_string();
            run_command(node, &["CONFIG", "SET", "cluster-announce-port", &port]).await;
        }
        for node in &self.nodes {
            let knows_all = async || {
                let nodes: String = ask(node, &["CLUSTER", "NODES"]).await.expect("CLUSTER NODES");
                proxies.iter().all(|proxy| nodes.contains(&format!("{}@", proxy.addr())))
            };
            eventually(TIMEOUT, "the node knows all proxies", knows_all).await;
        }
        proxies
    }

    fn any(&self) -> &Server {
        self.nodes.iter().find(|node| node.is_running()).expect("a running node")
    }

    /// The id by which the cluster knows a node.
    pub async fn id(&self, number: usize) -> String {
        ask(&self.nodes[number], &["CLUSTER", "MYID"]).await.expect("CLUSTER MYID")
    }

    async fn meet(&self, other: &Server) {
        let (host, port) = (other.addr().ip().to_string(), other.addr().port().to_string());
        run_command(&self.nodes[0], &["CLUSTER", "MEET", &host, &port]).await;
    }

    /// Waits until all nodes know each other.
    async fn wait_until_connected(&self) {
        let all = format!("cluster_known_nodes:{}", self.nodes.len());
        for node in &self.nodes {
            let known = async || {
                let info: String = ask(node, &["CLUSTER", "INFO"]).await.unwrap_or_default();
                // A node cannot be replicated before its handshake has finished.
                let nodes: String = ask(node, &["CLUSTER", "NODES"]).await.unwrap_or_default();
                info.contains(&all) && !nodes.contains("handshake")
            };
            eventually(TIMEOUT, "the nodes know each other", known).await;
        }
    }
}

fn node() -> ServerBuilder {
    let timeout = NODE_TIMEOUT.as_millis().to_string();
    let builder = match Cluster::databases() {
        1 => Server::builder(),
        databases => Server::builder().arg("--cluster-databases", &databases.to_string()),
    };
    builder
        .arg("--cluster-enabled", "yes")
        .arg("--cluster-node-timeout", &timeout)
        .arg("--repl-diskless-sync-delay", "0")
        .arg("--repl-ping-replica-period", "1")
}

/// Moves up to 100 keys, and returns how many it has moved.
async fn move_keys(source: &mut MultiplexedConnection, slot: u16, port: u16) -> usize {
    let mut command = redis::cmd("CLUSTER");
    command.arg("GETKEYSINSLOT").arg(slot).arg(100);
    let keys: Vec<Vec<u8>> = command.query_async(source).await.expect("GETKEYSINSLOT");
    if !keys.is_empty() {
        let mut command = redis::cmd("MIGRATE");
        command.arg("127.0.0.1").arg(port).arg("").arg(0).arg(5_000).arg("KEYS").arg(&keys);
        command.exec_async(source).await.expect("MIGRATE");
    }
    keys.len()
}

/// The port of the master for each range of slots, by the first slot of the range.
async fn slots_of(node: &Server) -> Option<BTreeMap<u16, u16>> {
    let ranges: redis::Value = ask(node, &["CLUSTER", "SLOTS"]).await.ok()?;
    let redis::Value::Array(ranges) = ranges else { return None };
    let mut slots = BTreeMap::new();
    for range in ranges {
        let redis::Value::Array(parts) = range else { return None };
        let [redis::Value::Int(first), _, redis::Value::Array(master), ..] = parts.as_slice()
        else {
            return None;
        };
        let redis::Value::Int(port) = master.get(1)? else { return None };
        slots.insert(u16::try_from(*first).ok()?, u16::try_from(*port).ok()?);
    }
    Some(slots)
}

/// The same, or `None` if the node does not run or reports a problem.
async fn view_of(node: &Server) -> Option<BTreeMap<u16, u16>> {
    if !node.is_running() {
        return None;
    }
    let info: String = ask(node, &["CLUSTER", "INFO"]).await.ok()?;
    let is_healthy = info.contains("cluster_state:ok") && info.contains("cluster_slots_ok:16384");
    if is_healthy { slots_of(node).await } else { None }
}
