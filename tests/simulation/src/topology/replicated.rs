//! A primary with replicas. Clients find it by asking sentinels or, if there are none, at an address that follows it.

use std::time::Duration;

use tokio::time::Instant;

use crate::network::Network;
use crate::server::{Role, Server};
use crate::shared::Shared;

/// The host that leads to the primary if there are no sentinels.
pub(super) const ADDRESS: &str = "primary";

/// A primary, its replicas and its sentinels.
#[derive(Debug)]
pub(crate) struct Replicated {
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
    /// A replica that still follows it.
    straggler: Option<Server>,
}

impl Replicated {
    pub(super) fn new(network: &Network, servers: Vec<Server>, sentinels: Vec<Server>) -> Self {
        let state = State {
            primary: servers[0].clone(),
            replicas: Vec::new(),
            deposed: None,
            straggler: None,
        };
        let group =
            Self { servers, sentinels, network: network.clone(), state: Shared::new(state) };
        group.servers[1..].iter().for_each(|replica| group.add_replica(replica));
        group.sentinels.iter().for_each(|sentinel| group.inform(sentinel));
        group.update_address();
        group
    }

    pub(crate) fn primary(&self) -> Server {
        self.state.lock().primary.clone()
    }

    pub(crate) fn replicas(&self) -> Vec<Server> {
        self.state.lock().replicas.iter().map(|(replica, ..)| replica.clone()).collect()
    }

    pub(crate) fn deposed(&self) -> Option<Server> {
        self.state.lock().deposed.clone()
    }

    /// A replica gets nothing from the primary for a while.
    pub(crate) fn lag(&self, replica: &Server, span: Duration) {
        replica.lag(span);
        let (now, replicas) = (Instant::now(), &mut self.state.lock().replicas);
        for (_, start, end) in replicas.iter_mut().filter(|(it, ..)| it == replica) {
            if *end <= now {
                *start = now;
            }
            *end = (*end).max(now + span);
        }
    }

    /// Promotes the replica that has received the most. The other one stays with the former primary until it is
    /// [gathered](Self::gather), and that goes on until it is [demoted](Self::demote).
    pub(crate) fn promote(&self) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let mut replicas = std::mem::take(&mut state.replicas);
        replicas.sort_by_key(|(_, start, end)| if *end > now { *start } else { now });
        let (promoted, ..) = replicas.pop().expect("there are replicas");
        promoted.catch_up();
        promoted.set_role(Role::Primary);
        state.primary.lose_replica(&promoted);
        state.deposed = Some(std::mem::replace(&mut state.primary, promoted));
        state.straggler = replicas.pop().map(|(replica, ..)| replica);
    }

    /// The other replica follows the new primary.
    pub(crate) fn gather(&self) {
        let Some(straggler) = self.state.lock().straggler.take() else { return };
        self.deposed().inspect(|deposed| deposed.lose_replica(&straggler));
        self.add_replica(&straggler);
    }

    /// Makes the former primary a replica. Sentinels also close its connections; a managed service leaves them open.
    pub(crate) fn demote(&self) {
        self.gather();
        let Some(deposed) = self.state.lock().deposed.take() else { return };
        self.add_replica(&deposed);
        if !self.sentinels.is_empty() {
            deposed.connections().into_iter().for_each(|connection| deposed.cut(connection));
        }
    }

    /// A sentinel learns which server is the primary.
    pub(crate) fn inform(&self, sentinel: &Server) {
        sentinel.set_role(Role::Sentinel { primary: self.primary().host() });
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
