//! A lock gets a new master while others wait for it.

use std::time::Duration;

use futures_util::future::{join, join_all};
use leasehold_fair_lock::FairLock;
use leasehold_mutex::{LockOptions, Mutex, Session, SessionBuilder};
use leasehold_simulation::{Cluster, Process, Replicated, Server};
use leasehold_tests::units::{GRACE, HOUR, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{LOCK, SLOT, lock, open, play};
use crate::client::HAND_OVER;

async fn fair_lock(builder: SessionBuilder) -> FairLock {
    FairLock::new(&builder.connect().await.unwrap(), LOCK).unwrap()
}

/// Right after `change`, the holder releases the lock and asks again. Returns how long it takes to serve everybody.
async fn assert_order_survives(
    session: impl Fn() -> SessionBuilder,
    change: impl AsyncFnOnce(),
) -> Duration {
    let first = fair_lock(session()).await;
    let guard = first.acquire().await.unwrap();
    let mut places = Vec::new();
    for _ in 0..3 {
        places.push(fair_lock(session()).await.enqueue().await.unwrap());
    }
    change().await;
    let began = Instant::now();
    guard.release().await.unwrap();
    places.push(first.enqueue().await.unwrap());
    let served =
        places.into_iter().map(async |place| place.acquire().await.unwrap().fencing_token());
    let tokens = join_all(served).await;
    assert!(tokens.is_sorted(), "{tokens:?}");
    began.elapsed()
}

#[test]
fn planned_failover_keeps_the_order() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let [_, master, _, replica] = cluster.nodes() else { unreachable!("three shards") };
        cluster.add_replica(master, replica);
        let change = async || cluster.fail_over(master, replica);
        let took = assert_order_survives(|| cluster.session(), change).await;
        assert!(took < 100 * MS, "the grants travel over the cluster bus: {took:?}");
    });
}

#[test]
fn migration_to_a_new_shard_keeps_the_order() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let change = async || cluster.move_slot(SLOT, &cluster.nodes()[3], [MS; 4]).await;
        assert_order_survives(|| cluster.session(), change).await;
    });
}

#[test]
fn crashed_waiter_is_skipped_outside_the_grace() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let lock = fair_lock(cluster.session()).await;
        let assert_skipped = async || {
            let guard = lock.acquire().await.unwrap();
            let dying = Process::new("dying", network);
            let enqueue = async { fair_lock(cluster.session()).await.enqueue().await.unwrap() };
            let _place = Box::pin(dying.run(enqueue)).await;
            dying.kill();
            cluster.nodes().iter().for_each(|node| node.cut_process("dying"));
            guard.release().await.unwrap();
            lock.try_acquire().await.unwrap().expect("nobody waits").release().await.unwrap();
        };
        assert_skipped().await;
        cluster.move_slot(SLOT, &cluster.nodes()[3], [MS; 4]).await;
        drop(lock.acquire().await.unwrap());
        sleep(2100 * MS).await;
        assert_skipped().await;
    });
}

/// The waiter learns of its grant by a message from the new master, so it has seen no redirect before.
#[test]
fn wait_for_replicas_follows_a_moved_slot() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        cluster.add_replica(&cluster.nodes()[2], &cluster.nodes()[3]);
        let (holder, _) = open(cluster.session()).await;
        let (waiter, _) = open(cluster.session()).await;
        let guard = lock(&holder).acquire().await.unwrap();
        let options = LockOptions::default().wait_replicas(1, None);
        let replicated = Mutex::with_options(&waiter, LOCK, options).unwrap();
        let began = Instant::now();
        let hand_over = async {
            sleep(50 * MS).await;
            cluster.move_slot(SLOT, &cluster.nodes()[2], [MS; 4]).await;
            guard.release().await.unwrap();
        };
        drop(join(replicated.acquire(), hand_over).await.0.unwrap());
        assert!(began.elapsed() < 200 * MS, "{:?}", began.elapsed());
    });
}

/// The new master still has three waiters in its queue: one has timed out, and two have been served.
#[test]
fn grants_to_finished_waiters_are_given_back() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (session, _) = open(group.session(0)).await;
        let lock = lock(&session);
        let short = Mutex::with_options(&session, LOCK, LockOptions::default().lease(SECOND));
        let guard = short.unwrap().acquire().await.unwrap();
        tokio::join!(
            async { drop(lock.acquire_within(100 * MS).await.unwrap_err()) },
            async { lock.acquire().await.unwrap().release().await.unwrap() },
            async { drop(lock.acquire().await.unwrap()) },
            async {
                sleep(50 * MS).await;
                group.replicas().iter().for_each(|replica| group.lag(replica, HOUR));
                sleep(100 * MS).await;
                guard.release().await.unwrap();
            },
        );
        sleep(HAND_OVER).await;
        group.switch_over();
        sleep(SECOND + GRACE).await; // The release of the first hold is lost too, so its lease has to end.
        drop(lock.acquire_within(100 * MS).await.unwrap());
    });
}

/// Has the lock handed over within a session, while the messages of the first shard take half a second. So that shard
/// repeats the grant late.
async fn with_late_copy<T>(
    cluster: &Cluster,
    session: &Session,
    waiter: impl Future<Output = T>,
) -> T {
    let guard = lock(session).acquire().await.unwrap();
    let slow = &cluster.nodes()[0];
    slow.connections().into_iter().for_each(|connection| slow.silence(connection, 500 * MS));
    let release = async {
        sleep(HAND_OVER).await;
        guard.release().await.unwrap();
    };
    join(waiter, release).await.0
}

#[test]
fn late_copy_of_a_grant_costs_no_call() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let (session, _) = open(cluster.session()).await;
        let guard = with_late_copy(&cluster, &session, lock(&session).acquire()).await.unwrap();
        guard.release().await.unwrap();
        let calls = || cluster.nodes().iter().map(Server::calls).sum::<u64>();
        let before = calls();
        sleep(SECOND).await;
        assert_eq!(calls(), before);
    });
}

/// A check finds the grant, and its message arrives when the session has forgotten the acquisition.
#[test]
fn late_grant_spares_a_detached_hold() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let builder = Session::builder("redis://server/").unwrap();
        let (session, _) = open(builder).await;
        let lock = lock(&session);
        let guard = lock.acquire().await.unwrap();
        for inbox in server.connections().into_iter().filter(|id| server.is_subscribed(*id)) {
            server.silence(inbox, 1500 * MS);
        }
        let release = async {
            sleep(HAND_OVER).await;
            guard.release().await.unwrap();
        };
        let guard = join(lock.acquire(), release).await.0.unwrap();
        let _owner = guard.detach();
        sleep(SECOND).await;
        assert!(lock.try_acquire().await.unwrap().is_none());
    });
}
