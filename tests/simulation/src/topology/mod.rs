//! The servers of a run, and how clients find the one that has their lock.

mod cluster;
mod replicated;

use leasehold_runtime::{Session, SessionBuilder};

use crate::network::{Network, url};
use crate::primitive::Primitive;
use crate::server::Server;
pub use cluster::Cluster;
pub use replicated::Replicated;

/// The kind of deployment that a run uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topology {
    /// One server.
    Single,
    /// Three independent servers, for the quorum lock.
    Quorum,
    /// A cluster of three shards, and a fourth node that has no slots at first.
    ///
    /// Its faults: a hash slot moves key by key, and nodes learn of that late. Other shards freeze or die. Nodes move to new
    /// addresses, and another cluster may reuse the old ones.
    Cluster,
    /// A primary, two or four replicas and three sentinels.
    ///
    /// Its faults: replicas lag, and one is promoted while the former primary goes on. Sentinels freeze, die, move, are
    /// replaced, or name the wrong server.
    Sentinel,
    /// A primary and its replicas behind one address, as managed services have them.
    ///
    /// It has the same lags and failovers. The address follows late, and open connections stay with the former primary.
    Managed,
}

impl Topology {
    const ALL: [Self; 5] =
        [Self::Single, Self::Quorum, Self::Cluster, Self::Sentinel, Self::Managed];

    /// Finds a topology by the name of its variant.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|topology| format!("{topology:?}") == name)
    }

    /// The topology with the fewest servers that the primitive can use.
    #[must_use]
    pub const fn simplest_for(primitive: Primitive) -> Self {
        if matches!(primitive, Primitive::QuorumLock) { Self::Quorum } else { Self::Single }
    }

    /// Together with those of the quorum lock, half of all runs have several servers.
    pub(crate) fn draw(primitive: Primitive, random: &mut fastrand::Rng) -> Self {
        match random.u32(0..16) {
            _ if primitive == Primitive::QuorumLock => Self::Quorum,
            0..3 => Self::Cluster,
            3..5 => Self::Sentinel,
            5..7 => Self::Managed,
            _ => Self::Single,
        }
    }

    /// Starts the servers. If they are a primary and its replicas, there are `group` of them.
    pub(crate) fn deploy(self, network: &Network, group: u32, seed: u64) -> Deployment {
        match self {
            Self::Single => Deployment::Independent(network.add_servers("server", 1, seed)),
            Self::Quorum => Deployment::Independent(network.add_servers("server", 3, seed)),
            Self::Cluster => Deployment::Cluster(Cluster::start(network, "server", 3, seed)),
            Self::Sentinel => Deployment::Replicated(Replicated::start(network, seed, group, 3)),
            Self::Managed => Deployment::Replicated(Replicated::start(network, seed, group, 0)),
        }
    }
}

/// The running servers.
#[derive(Debug)]
pub(crate) enum Deployment {
    Independent(Vec<Server>),
    Cluster(Cluster),
    Replicated(Replicated),
}

impl Deployment {
    /// All servers, with the sentinels.
    pub(crate) fn servers(&self) -> Vec<Server> {
        match self {
            Self::Independent(servers) => servers.clone(),
            Self::Cluster(cluster) => cluster.nodes.clone(),
            Self::Replicated(group) => [&group.servers[..], &group.sentinels].concat(),
        }
    }

    /// The number of sessions that a client needs.
    pub(crate) fn sessions(&self) -> usize {
        if let Self::Independent(servers) = self { servers.len() } else { 1 }
    }

    /// Prepares one of these sessions. With sentinels, `number` picks the one that it asks first.
    pub(crate) fn session(&self, number: usize) -> SessionBuilder {
        let builder = match self {
            Self::Independent(servers) => Session::builder(url(&servers[number])),
            Self::Cluster(cluster) => return cluster.session(),
            Self::Replicated(group) => return group.session(number),
        };
        builder.expect("legal addresses")
    }
}
