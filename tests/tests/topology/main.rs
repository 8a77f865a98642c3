//! Tests that need real clusters, sentinels, replicas and failovers.
//!
//! With several servers, a session uses the same scripts as with one, and only finds its server in another way. So most
//! behaviors are not tested again here. These depend on the topology:
//!
//! | What is different | Where |
//! |---|---|
//! | a queue has to survive a change of its master | `failover` |
//! | a loss is reported by the master of the lock | `cluster`, `sentinel` |
//! | a dead server is replaced, so it is worth waiting | `failover` |
//! | a session has an inbox on every master | `cluster` |
//! | renewals go to the master of each slot | `cluster` |
//! | hash tags choose the slot | `cluster` |
//! | a failover happens under load | `failover`, `sentinel` |

mod cluster;
mod crowd;
mod deadpool;
mod discovery;
mod failover;
mod hand_over;
mod job_queue;
mod lazy;
mod load;
mod passing;
mod preflight;
mod primitives;
mod quarantine;
mod quorum;
mod replicas;
mod sentinel;
mod slots;
mod unreachable;

use leasehold_mutex::Session;
use leasehold_tests::Server;
use leasehold_tests::topology::{Cluster, Topology};
use tokio::sync::OnceCell;

/// A cluster with three masters, shared by all tests that do not change it.
async fn shared_cluster() -> &'static Cluster {
    static CLUSTER: OnceCell<Cluster> = OnceCell::const_new();
    CLUSTER.get_or_init(|| Cluster::start(3, 0)).await
}

async fn sessions<const N: usize>(topology: &Topology) -> [Session; N] {
    let mut sessions = Vec::new();
    for _ in 0..N {
        sessions.push(topology.session().connect().await.expect("a session"));
    }
    sessions.try_into().expect("N sessions")
}

/// A section of `INFO`.
async fn info(server: &Server, section: &str) -> String {
    let mut command = redis::cmd("INFO");
    command.arg(section).query_async(&mut server.connection().await).await.expect("INFO")
}
