//! Slots that move from one master to another.

use leasehold_multi_lock::MultiLock;
use leasehold_mutex::{LockOptions, Mutex, Name, Session};
use leasehold_tests::eventually;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, inboxes, keys, mutex};
use leasehold_tests::topology::{Cluster, Topology};
use leasehold_tests::units::SECOND;
use tokio::join;
use tokio::time::sleep;

use crate::{info, sessions};

/// How often the nodes have refused a call with this error.
async fn refusals(cluster: &Cluster, word: &str) -> u64 {
    let mut sum = 0;
    for node in cluster.nodes() {
        let errors = info(node, "errorstats").await;
        let begins = format!("errorstat_{word}:count=");
        let count = errors.lines().find_map(|line| line.strip_prefix(&begins)?.parse().ok());
        sum += count.unwrap_or(0);
    }
    sum
}

#[tokio::test]
async fn calls_follow_a_slot_that_moves() {
    let mut cluster = Cluster::start(3, 0).await;
    let new_master = cluster.add_master().await;
    let topology = Topology::Cluster(cluster);
    let Topology::Cluster(cluster) = &topology else { unreachable!("created above") };
    let sessions = sessions(&topology).await;
    moved_slot_is_found_once(cluster, &sessions).await;
    moving_slot_makes_calls_wait(cluster, &sessions).await;
    waiter_gets_the_lock_from_a_new_master(cluster, &sessions, new_master).await;
}

async fn moved_slot_is_found_once(cluster: &Cluster, [one, two]: &[Session; 2]) {
    let guard = mutex(one, "a", LockOptions::default()).acquire().await.unwrap();
    let from = cluster.master_of(&keys("a").holds).await;
    cluster.move_slot_of(&keys("a").holds, (from + 1) % 3).await;
    for _ in 0..3 {
        guard.extend(40 * SECOND).await.unwrap();
        assert_eq!(refusals(cluster, "MOVED").await, 1, "only the first call is redirected");
    }
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let next = mutex(two, "a", LockOptions::default()).acquire().await.unwrap();
    assert!(next.fencing_token() > token);
    next.release().await.unwrap();
    assert_eq!(cluster.nodes()[from].keys().await, [[0; 0]; 0], "the old master has no keys");
}

/// While a slot is moving, the cluster refuses calls with several of its keys.
async fn moving_slot_makes_calls_wait(cluster: &Cluster, [one, _]: &[Session; 2]) {
    let lock = mutex(one, "b", LockOptions::default());
    let held = lock.acquire().await.unwrap();
    let key = keys("b").holds;
    let to = (cluster.master_of(&key).await + 1) % 3;
    cluster.begin_move(&key, to).await;
    let refused = lock.acquire_within(SECOND / 2).await.unwrap_err();
    assert!(refused.to_string().contains("TRYAGAIN"), "{refused}");
    let before = refusals(cluster, "TRYAGAIN").await;
    let finish = async {
        let waits = async || refusals(cluster, "TRYAGAIN").await > before;
        eventually(TIMEOUT, "a call is refused", waits).await;
        cluster.finish_move(&key, to).await;
        held.release().await.unwrap();
    };
    let (next, ()) = join!(lock.acquire_within(TIMEOUT), finish);
    next.unwrap().release().await.unwrap();
}

/// The new master cannot send messages to the waiter yet, so it considers the waiter dead. The next check brings
/// the waiter back.
async fn waiter_gets_the_lock_from_a_new_master(
    cluster: &Cluster,
    [one, two]: &[Session; 2],
    new_master: usize,
) {
    let node = &cluster.nodes()[new_master];
    assert_eq!(inboxes(node).await, 0);
    let [lock, next] = [one, two].map(|session| mutex(session, "c", LockOptions::default()));
    let guard = lock.acquire().await.unwrap();
    let release = async {
        let queues = async || lock.queue().await.unwrap().length == 1;
        eventually(TIMEOUT, "it queues", queues).await;
        cluster.move_slot_of(&keys("c").holds, new_master).await;
        guard.release().await.unwrap();
        two.statistics().checks
    };
    let (next, before) = join!(next.acquire_within(TIMEOUT), release);
    let checks = two.statistics().checks - before;
    assert!(checks <= 1, "{checks} checks after the release");
    next.unwrap().release().await.unwrap();
    eventually(TIMEOUT, "both have subscribed there", async || inboxes(node).await == 2).await;
}

/// The session was created for a single server, but the server belongs to a cluster.
#[tokio::test]
async fn keys_of_two_slots_are_acquired_at_one_node() {
    let cluster = Cluster::start(1, 0).await;
    let session = Session::connect(&cluster.urls()[0]).await.unwrap();
    let [a, b] = ["a", "b"].map(|name| mutex(&session, name, LockOptions::default()));
    let both = MultiLock::of(&a).and(&b).acquire().await.unwrap();
    assert!(a.is_locked().await.unwrap() && b.is_locked().await.unwrap());
    both.release().await.unwrap();
    assert!(!a.is_locked().await.unwrap() && !b.is_locked().await.unwrap());
    let member = |name| Mutex::new(&session, Name::in_group("group", name)).unwrap();
    let together = MultiLock::of(&member("a")).and(&member("b"));
    together.acquire().await.unwrap().release().await.unwrap();
}

/// The holds share a slot. Half of the time, the keys of some are at the new master already.
#[tokio::test]
async fn holds_outlast_a_slow_move() {
    let topology = Topology::Cluster(Cluster::start(2, 0).await);
    let Topology::Cluster(cluster) = &topology else { unreachable!("created above") };
    let [session] = sessions(&topology).await;
    let (lease, mut held) = (6 * SECOND, Vec::new());
    for kind in Kind::ALL {
        let name = Name::in_group("g", format!("{kind:?}"));
        let lock = kind.lock(&session, name, LockOptions::default().lease(lease));
        held.push((lock.acquire().await.unwrap(), lock));
    }
    let key = held[0].1.keys().holds.clone();
    let from = cluster.master_of(&key).await;
    cluster.begin_move(&key, 1 - from).await;
    sleep(lease).await;

    let port = cluster.nodes()[1 - from].addr().port();
    let mut migrate = redis::cmd("MIGRATE");
    migrate.arg("127.0.0.1").arg(port).arg("").arg(0).arg(5_000).arg("KEYS");
    for (_, lock) in held.iter().step_by(2) {
        migrate.arg(&*lock.keys().holds).arg(&*lock.keys().notes);
    }
    migrate.exec_async(&mut cluster.nodes()[from].connection().await).await.unwrap();
    sleep(lease).await;

    cluster.finish_move(&key, 1 - from).await;
    for (guard, _) in held {
        guard.release().await.unwrap();
    }
}

/// The move pauses for longer than a lease, after the holds of some locks and after the notes of the others.
#[tokio::test]
async fn holds_outlast_a_move_that_parts_their_keys() {
    let topology = Topology::Cluster(Cluster::start(2, 0).await);
    let Topology::Cluster(cluster) = &topology else { unreachable!("created above") };
    let [session] = sessions(&topology).await;
    let (lease, mut held, mut moved) = (6 * SECOND, Vec::new(), Vec::new());
    for kind in Kind::ALL {
        for moves_holds in [true, false] {
            let name = Name::in_group("g", format!("{kind:?} {moves_holds}"));
            let lock = kind.lock(&session, name, LockOptions::default().lease(lease));
            held.push(lock.acquire().await.unwrap());
            let keys = lock.keys();
            moved.push(if moves_holds { keys.holds.to_vec() } else { keys.notes.to_vec() });
        }
    }
    let from = cluster.master_of(&moved[0]).await;
    cluster.begin_move(&moved[0], 1 - from).await;
    let port = cluster.nodes()[1 - from].addr().port();
    let mut migrate = redis::cmd("MIGRATE");
    migrate.arg("127.0.0.1").arg(port).arg("").arg(0).arg(5_000).arg("KEYS").arg(&moved);
    migrate.exec_async(&mut cluster.nodes()[from].connection().await).await.unwrap();
    sleep(lease + SECOND).await;

    cluster.finish_move(&moved[0], 1 - from).await;
    for guard in held {
        guard.release().await.unwrap();
    }
}
