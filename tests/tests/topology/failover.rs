//! Failovers: another server replaces the master of a lock.

use std::time::Duration;

use leasehold_mutex::{AcquireError, ExtendError, LockOptions, Mutex, Name, Session};
use leasehold_tests::observe::Watch;
use leasehold_tests::scene::{EventLog, TIMEOUT, is_loss, run_command};
use leasehold_tests::topology::{Cluster, Sentinels, Topology};
use leasehold_tests::units::SECOND;
use leasehold_tests::{Server, eventually};

use crate::crowd::{Crowd, queue_key};
use crate::load::Load;
use crate::{info, sessions};

/// How a master is replaced.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Change {
    /// Its slot moves to another master.
    Moved,
    /// An operator promotes a replica.
    Manual,
    Killed,
    Frozen,
}

/// The longest replication delay between two servers on the same machine.
const LAG_NS: u64 = 100_000_000;

/// How long a failover may take. The servers need 2 to 3 s to replace a dead master, and a client gives up on a silent
/// server after 2 s.
const LONGEST: Duration = Duration::from_secs(8);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_locks_survive_every_change_of_master() {
    let cluster = Cluster::start(3, 1).await;
    let groups = cluster.name_for_each_master("group").await;
    let changes = [Change::Moved, Change::Manual, Change::Killed, Change::Frozen];
    survive(&Topology::Cluster(cluster), &groups, &changes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_survive_the_death_of_a_sentinel_master() {
    let topology = Topology::Sentinels(Sentinels::start().await);
    survive(&topology, &["group".to_owned()], &[Change::Killed]).await;
}

async fn survive(topology: &Topology, groups: &[String], changes: &[Change]) {
    let events = EventLog::default();
    let first = events.record(topology.session()).connect().await.expect("a session");
    let [a, b, c] = sessions(topology).await;
    let crowd_sessions = [first, a, b, c];
    let load_sessions = sessions(topology).await;
    let load = Load::start(&load_sessions, groups);
    load.wait_until_granted(true).await;
    let mut forgotten = Vec::new();
    for (change, group) in changes.iter().zip(groups.iter().cycle()) {
        let mut crowd = Crowd::start(topology, &crowd_sessions, group).await;
        let key = queue_key("mutex", group);
        let master = topology.master_of(&key).await;
        topology.replicated(master).await;
        let (start, watch) = (load.now(), Watch::start());
        // A master that fails may lose a count that it has just acknowledged, so then the count follows the failure.
        let may_lose_writes = matches!(change, Change::Killed | Change::Frozen);
        if !may_lose_writes {
            crowd.count_down();
        }
        change.apply(topology, master, &key).await;
        if may_lose_writes {
            crowd.count_down();
            // The new master may not know the locks that were granted around this time.
            forgotten.push(start.saturating_sub(LAG_NS)..load.now() + LAG_NS);
        }
        let is_replaced = async || topology.master_of(&key).await.addr() != master.addr();
        eventually(3 * TIMEOUT, "another server is the master", is_replaced).await;
        load.wait_until_granted(false).await;
        println!("{change:?}: all clients get their locks again after {:?}", watch.awake());
        assert!(watch.awake() < LONGEST, "{change:?}: {:?}", watch.awake());
        // `repair` comes last: until the old master learns that it was replaced, it could still grant locks to the
        // waiters in its own queues.
        crowd.wait_until_restored().await;
        crowd.finish().await;
        change.repair(topology, master).await;
    }
    load.wait_until_granted(true).await;
    load.finish(&forgotten).await;
    assert_eq!(events.count(is_loss), 0);
    for session in crowd_sessions.into_iter().chain(load_sessions) {
        session.shutdown(TIMEOUT).await.expect("a clean shutdown");
    }
}

impl Change {
    async fn apply(self, topology: &Topology, master: &Server, key: &[u8]) {
        match (self, topology) {
            (Self::Killed, _) => master.kill(),
            (Self::Frozen, _) => master.freeze(),
            (Self::Moved, Topology::Cluster(cluster)) => {
                let to = (cluster.master_of(key).await + 1) % 3;
                cluster.move_slot_of(key, to).await;
            }
            (Self::Manual, Topology::Cluster(_)) => {
                run_command(topology.replicas_of(master).await[0], &["CLUSTER", "FAILOVER"]).await;
            }
            (Self::Moved | Self::Manual, Topology::Sentinels(_)) => {
                unreachable!("only clusters support this change without losses")
            }
        }
    }

    /// Brings the old master back as a replica. With sentinels, that would take ten seconds, and is not necessary,
    /// because they have another replica.
    async fn repair(self, topology: &Topology, master: &Server) {
        if let Topology::Cluster(cluster) = topology {
            match self {
                Self::Moved | Self::Manual => {}
                Self::Killed => master.restart(),
                Self::Frozen => master.thaw(),
            }
            cluster.wait_until_stable().await;
        }
    }
}

#[tokio::test]
async fn token_reveals_a_lossy_cluster_failover() {
    lossy_failover(&Topology::Cluster(Cluster::start(3, 1).await), false).await;
}

#[tokio::test]
async fn holder_keeps_its_lock_through_a_lossy_cluster_failover() {
    lossy_failover(&Topology::Cluster(Cluster::start(3, 1).await), true).await;
}

#[tokio::test]
async fn token_reveals_a_lossy_sentinel_failover() {
    lossy_failover(&Topology::Sentinels(Sentinels::start().await), false).await;
}

#[tokio::test]
async fn holder_keeps_its_lock_through_a_lossy_sentinel_failover() {
    lossy_failover(&Topology::Sentinels(Sentinels::start().await), true).await;
}

/// The master dies before a replica has received a new lock. Another client then gets the lock, although the
/// first holder has not released it. The fencing token of the second holder is larger.
///
/// With `wait_replicas`, there is only one holder. Either the new master already knows the lock, because it is the
/// replica that received it, or `acquire` returns only after the new master has granted the lock again.
async fn lossy_failover(topology: &Topology, has_grace: bool) {
    let open = async || {
        let builder = topology.session();
        let builder = if has_grace { builder } else { builder.accept_data_loss() };
        builder.connect().await.expect("a session")
    };
    let (one, two, three) = tokio::join!(open(), open(), open());
    let options = LockOptions::default().lease(60 * SECOND).max_wait(3 * TIMEOUT);
    let safe = options.clone().wait_replicas(1, TIMEOUT);
    let lock = |session: &Session, name: &str, options: &LockOptions| {
        Mutex::with_options(session, Name::in_group("group", name), options.clone()).expect("legal")
    };
    let [forgotten, received, missed] =
        [("forgotten", &options), ("received", &safe), ("missed", &safe)]
            .map(|(name, options)| lock(&one, name, options));
    for lock in [&forgotten, &received, &missed] {
        lock.acquire().await.expect("free").release().await.expect("held");
    }
    let master = topology.master_of(&queue_key("mutex", "group")).await;
    let replicas = topology.replicas_of(master).await;
    // One replica receives the lock `received`. Then all replicas are frozen and disconnected, so none of them receives
    // `forgotten` and `missed`.
    replicas[1..].iter().for_each(|replica| replica.freeze());
    let received = received.acquire().await.expect("one replica is enough");
    replicas[0].freeze();
    run_command(master, &["CLIENT", "KILL", "TYPE", "replica"]).await;
    let first = forgotten.acquire().await.expect("free");
    let missed = tokio::spawn(async move { missed.acquire().await });
    let waits = async || info(master, "clients").await.contains("blocked_clients:1");
    eventually(TIMEOUT, "the acquire waits for a replica", waits).await;

    master.kill();
    replicas.iter().for_each(|replica| replica.thaw());
    let (earlier, rival) = (first.fencing_token(), lock(&two, "forgotten", &options));
    let second = if has_grace {
        let other = lock(&two, "other", &options).acquire().await.expect("a new master");
        other.release().await.expect("held");
        assert!(rival.try_acquire().await.expect("an answer").is_none());
        first.release().await.expect("the new master knows the hold");
        rival.acquire().await.expect("free again")
    } else {
        let second = rival.acquire().await.expect("free again");
        let error = first.extend(70 * SECOND).await.expect_err("the new master lacks the hold");
        assert!(matches!(error, ExtendError::Lost(_)), "{error:?}");
        first.lost().await;
        second
    };
    assert!(earlier < second.fencing_token(), "a database can refuse the first");

    if let Topology::Cluster(_) = topology {
        master.restart(); // as a replica of the new master, which has no other
    }
    let missed = missed.await.expect("no panic inside").expect("granted by the new master");
    for (name, guard) in [("received", received), ("missed", missed)] {
        guard.extend(70 * SECOND).await.expect("the new master knows the hold");
        let busy = lock(&three, name, &options).acquire_within(SECOND / 2).await;
        assert!(matches!(busy, Err(AcquireError::TimedOut { .. })), "{name}: {busy:?}");
        assert!(guard.is_held());
    }
    second.release().await.expect("still held");
}
