//! A primary with replicas. Clients find it by asking sentinels or, if there are none, at an address that follows it.

use std::time::Duration;

use leasehold_runtime::{Session, SessionBuilder};
use tokio::time::{Instant, sleep};

use crate::network::{Network, url};
use crate::server::{Address, Role, Server};
use crate::shared::Shared;

/// The host that leads to the primary if there are no sentinels.
const ADDRESS: &str = "primary";

/// A primary, its replicas and its sentinels.
#[derive(Debug)]
pub struct Replicated {
    pub(crate) servers: Vec<Server>,
    pub(crate) sentinels: Vec<Server>,
    network: Network,
    state: Shared<State>,
}

#[derive(Debug)]
struct State {
    primary: Server,
    /// Each replica, with the start and the end of its last lag.
    replicas: Vec<(Server, Instant, Instant)>,
    /// A former primary that does not know yet that it was replaced.
    deposed: Option<Server>,
    /// The replicas that still follow it.
    stragglers: Vec<Server>,
}

impl Replicated {
    /// Starts this many servers, of which the first is the primary, and this many sentinels.
    #[must_use]
    pub fn start(network: &Network, seed: u64, servers: u32, sentinels: u32) -> Self {
        Self::start_with_prefix(network, "", seed, servers, sentinels)
    }

    /// Starts a further group, whose hosts begin with `prefix`.
    #[must_use]
    pub fn start_with_prefix(
        network: &Network,
        prefix: &str,
        seed: u64,
        servers: u32,
        sentinels: u32,
    ) -> Self {
        let servers = network.add_related_servers(&format!("{prefix}server"), servers, seed);
        let sentinels = network.add_servers(&format!("{prefix}sentinel"), sentinels, seed);
        let state = State {
            primary: servers[0].clone(),
            replicas: Vec::new(),
            deposed: None,
            stragglers: Vec::new(),
        };
        let group =
            Self { servers, sentinels, network: network.clone(), state: Shared::new(state) };
        group.servers[1..].iter().for_each(|replica| group.add_replica(replica));
        for sentinel in &group.sentinels {
            group.inform(sentinel);
            group.announce(sentinel, &sentinel.host());
            group.servers.iter().for_each(|server| server.add_watcher(&sentinel.host()));
        }
        group.update_address();
        group
    }

    /// Prepares a session. With sentinels, `number` picks the one that it asks first.
    ///
    /// # Panics
    ///
    /// If the library refuses the addresses.
    pub fn session(&self, number: usize) -> SessionBuilder {
        let sentinels = self.sentinels.iter().cycle().skip(number).take(self.sentinels.len());
        let builder = match self.sentinels.len() {
            0 => Session::builder(format!("redis://{ADDRESS}/")),
            _ => Session::sentinel_builder(sentinels.map(url), "primary"),
        };
        builder.expect("legal addresses")
    }

    /// The server that was promoted last.
    #[must_use]
    pub fn primary(&self) -> Server {
        self.state.lock().primary.clone()
    }

    /// The sentinels that watch it.
    #[must_use]
    pub fn sentinels(&self) -> &[Server] {
        &self.sentinels
    }

    /// The servers that follow it.
    #[must_use]
    pub fn replicas(&self) -> Vec<Server> {
        self.state.lock().replicas.iter().map(|(replica, ..)| replica.clone()).collect()
    }

    pub(crate) fn deposed(&self) -> Option<Server> {
        self.state.lock().deposed.clone()
    }

    /// A replica gets nothing from the primary for a while.
    pub fn lag(&self, replica: &Server, span: Duration) {
        replica.lag(span);
        let (now, replicas) = (Instant::now(), &mut self.state.lock().replicas);
        for (_, start, end) in replicas.iter_mut().filter(|(it, ..)| it == replica) {
            if *end <= now {
                *start = now;
            }
            *end = (*end).max(now + span);
        }
    }

    /// A replica attaches to the primary again, and leaves a dead link there.
    pub fn relink(&self, replica: &Server, address: Address) {
        self.primary().relink(replica, address);
        let replicas = &mut self.state.lock().replicas;
        replicas.iter_mut().filter(|(it, ..)| it == replica).for_each(|it| it.2 = Instant::now());
    }

    /// The same for the replicas of the former primary.
    pub(crate) fn relink_stragglers(&self) {
        let stragglers = self.state.lock().stragglers.clone();
        let Some(deposed) = self.deposed() else { return };
        stragglers.iter().for_each(|straggler| deposed.relink(straggler, Address::Same));
    }

    /// Shuts a replica down, and returns when it follows the primary again.
    pub async fn restart_replica(&self, replica: &Server, down: Duration) {
        self.state.lock().replicas.retain(|(it, ..)| it != replica);
        self.primary().lose_replica(replica);
        replica.restart(down);
        sleep(down).await;
        self.add_replica(replica);
    }

    /// A failover that an operator has ordered, and of which all servers learn at once.
    pub fn switch_over(&self) {
        self.promote();
        self.demote();
        self.sentinels.iter().for_each(|sentinel| self.inform(sentinel));
        self.update_address();
    }

    /// Promotes the replica that has received the most. The others stay with the former primary until they are
    /// [gathered](Self::gather), and that goes on until it is [demoted](Self::demote).
    ///
    /// # Panics
    ///
    /// If there is no replica.
    pub fn promote(&self) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let mut replicas = std::mem::take(&mut state.replicas);
        replicas.sort_by_key(|(_, start, end)| if *end > now { *start } else { now });
        let (promoted, ..) = replicas.pop().expect("there are replicas");
        promoted.catch_up();
        promoted.set_role(Role::Primary);
        promoted.note_promotion();
        state.primary.lose_replica(&promoted);
        state.deposed = Some(std::mem::replace(&mut state.primary, promoted));
        state.stragglers = replicas.into_iter().map(|(replica, ..)| replica).collect();
    }

    /// One more replica follows the new primary.
    pub fn gather(&self) {
        let Some(straggler) = self.state.lock().stragglers.pop() else { return };
        self.deposed().inspect(|deposed| deposed.lose_replica(&straggler));
        self.add_replica(&straggler);
    }

    /// Makes the former primary a replica. Sentinels also close its connections; a managed service leaves them open.
    pub fn demote(&self) {
        while !self.state.lock().stragglers.is_empty() {
            self.gather();
        }
        let Some(deposed) = self.state.lock().deposed.take() else { return };
        self.add_replica(&deposed);
        if !self.sentinels.is_empty() {
            deposed.connections().into_iter().for_each(|connection| deposed.cut(connection));
        }
    }

    /// A sentinel restarts at another address, which the others learn at once.
    pub fn move_sentinel(&self, sentinel: &Server, from: &str, to: &str) {
        sentinel.connections().into_iter().for_each(|connection| sentinel.cut(connection));
        self.network.vacate(from);
        self.network.point(to, sentinel);
        self.announce(sentinel, to);
    }

    /// A sentinel with a new id and address takes over the host name of this one. Nobody runs `SENTINEL RESET`, so the
    /// others list both.
    pub fn replace_sentinel(&self, sentinel: &Server) {
        sentinel.connections().into_iter().for_each(|connection| sentinel.cut(connection));
        let address = format!("pod-{}", sentinel.change_sentinel_id());
        self.network.point(&address, sentinel);
        self.announce(sentinel, &address);
    }

    /// A sentinel is gone for good. The others still list it.
    pub fn remove_sentinel(&self, sentinel: &Server) {
        sentinel.connections().into_iter().for_each(|connection| sentinel.cut(connection));
        self.network.remove_server(sentinel);
        self.servers.iter().for_each(|server| server.remove_watcher(&sentinel.host()));
    }

    fn announce(&self, sentinel: &Server, address: &str) {
        for other in self.sentinels.iter().filter(|other| *other != sentinel) {
            other.meet_sentinel(sentinel, address);
        }
    }

    /// A sentinel learns which server is the primary.
    pub fn inform(&self, sentinel: &Server) {
        sentinel.set_role(Role::Sentinel { primary: self.primary().host(), is_cut_off: false });
    }

    /// From now on, new connections to the address lead to the present primary.
    pub(crate) fn update_address(&self) {
        self.network.point(ADDRESS, &self.primary());
    }

    fn add_replica(&self, replica: &Server) {
        replica.follow(&self.primary());
        self.state.lock().replicas.push((replica.clone(), Instant::now(), Instant::now()));
    }
}
