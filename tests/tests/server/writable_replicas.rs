//! Replicas with `replica-read-only no`, which would run every script.

use futures_util::future::join_all;
use leasehold::{AcquireError, BackendError, BackendErrorKind, Latch, LockOptions, Mutex, Session};
use leasehold_queue::JobQueue;
use leasehold_tests::fake::Switch;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::topology::{Cluster, wait_for_replicas};
use leasehold_tests::units::SECOND;
use leasehold_tests::verbs::causes;
use leasehold_tests::{Server, acl, eventually};

/// A master, and its writable replicas.
async fn servers<const COUNT: usize>() -> (Server, [Server; COUNT]) {
    let master = Server::builder().arg("--repl-diskless-sync-delay", "0").start();
    let replicas = std::array::from_fn(|_| {
        let replica = Server::builder().replica_of(&master.addr().port().to_string());
        replica.arg("--replica-read-only", "no").start()
    });
    wait_for_replicas(&replicas).await;
    (master, replicas)
}

fn assert_refused(error: &(dyn std::error::Error + 'static)) {
    let cause = causes(error).find_map(|cause| cause.downcast_ref::<BackendError>());
    assert_eq!(cause.map(BackendError::kind), Some(BackendErrorKind::ReadOnly), "{error:?}");
}

/// The user may run neither `ROLE` nor `INFO`.
#[tokio::test]
async fn nothing_is_granted_or_stored() {
    let (_master, [replica]) = servers().await;
    acl::user(&replica, "app", "").await;
    for rule in ["-role", "-info"] {
        acl::change(&replica, "app", rule).await;
    }
    let session = session(&acl::url(&replica, "app")).await;
    let locks = Kind::ALL.iter().map(async |kind| {
        let lock = kind.lock(&session, format!("{kind:?}"), LockOptions::default());
        let (tried, waited) = tokio::join!(lock.try_acquire(), lock.acquire_within(SECOND));
        assert_refused(&tried.unwrap_err());
        assert_refused(&waited.unwrap_err());
    });
    let (queue, latch) =
        (JobQueue::new(&session, "q").unwrap(), Latch::new(&session, "l").unwrap());
    let (_, pushed, armed) = tokio::join!(join_all(locks), queue.push("key", "job"), latch.arm(1));
    assert_refused(&pushed.unwrap_err());
    assert_refused(&armed.unwrap_err());
    assert_eq!(replica.dbsize().await, 0);
}

#[tokio::test]
async fn quarantine_and_wait_replicas_store_nothing_either() {
    let (_master, [replica]) = servers().await;
    let quarantined = Session::builder(replica.url()).unwrap().quarantine(1, 30 * SECOND);
    let quarantined = quarantined.connect_lazy().unwrap();
    let confirmed = leasehold_queue::QueueOptions::default().wait_replicas(1, SECOND);
    let queue = JobQueue::with_options(&session(&replica.url()).await, "q", confirmed).unwrap();
    let mutex = Mutex::new(&quarantined, "a").unwrap();
    let (acquired, pushed) = tokio::join!(mutex.acquire_within(SECOND), queue.push("key", "job"));
    assert_refused(&acquired.unwrap_err());
    assert_refused(&pushed.unwrap_err());
    assert_eq!(replica.dbsize().await, 0);
}

#[tokio::test]
async fn operators_can_still_read() {
    let (master, [replica]) = servers().await;
    let [at_master, at_replica] = [session(&master.url()).await, session(&replica.url()).await];
    let _guard = Mutex::new(&at_master, "a").unwrap().acquire().await.unwrap();
    JobQueue::new(&at_master, "q").unwrap().push("key", "job").await.unwrap();
    let queue = JobQueue::new(&at_replica, "q").unwrap();
    eventually(TIMEOUT, "the job is copied", async || queue.status().await.unwrap().jobs == 1)
        .await;
    assert!(queue.first_job("key").await.unwrap().is_some());
    assert_eq!(Mutex::new(&at_replica, "a").unwrap().holders().await.unwrap().len(), 1);
}

/// The connection that has found a replica is still open, and its first call after the promotion succeeds.
#[tokio::test]
async fn promoted_replica_grants_at_once() {
    let (_master, [replica]) = servers().await;
    let mutex = Mutex::new(&session(&replica.url()).await, "a").unwrap();
    mutex.holders().await.unwrap();
    run_command(&replica, &["REPLICAOF", "NO", "ONE"]).await;
    mutex.try_acquire().await.unwrap().unwrap().release().await.unwrap();
    let before = replica.command_calls().await.of(&["hmget"]);
    for _ in 0..20 {
        mutex.try_acquire().await.unwrap().unwrap().release().await.unwrap();
    }
    let greetings = replica.command_calls().await.of(&["hmget"]) - before;
    assert!(greetings <= 2, "{greetings}, although only the worker may still greet");
}

#[tokio::test]
async fn address_of_a_master_and_its_replicas_has_one_holder() {
    let (master, replicas) = servers::<2>().await;
    let address = Switch::to(&master);
    address.balance_over(&[&replicas[0], &replicas[1], &master]);
    let direct = Mutex::new(&session(&master.url()).await, "a").unwrap();
    for _ in 0..6 {
        let mutex = Mutex::new(&session(&address.url()).await, "a").unwrap();
        let guard = mutex.acquire_within(TIMEOUT).await.unwrap();
        assert!(direct.try_acquire().await.unwrap().is_none(), "two holders");
        guard.release().await.unwrap();
    }
}

/// The session leaves the refusal to a replica in a cluster, whose redirect names the real mistake.
#[tokio::test]
async fn replica_in_a_cluster_redirects() {
    let cluster = Cluster::start(1, 1).await;
    let replica = &cluster.nodes()[1];
    run_command(replica, &["CONFIG", "SET", "replica-read-only", "no"]).await;
    let mutex = Mutex::new(&session(&replica.url()).await, "a").unwrap();
    let Err(AcquireError::Backend { source, .. }) = mutex.try_acquire().await else { panic!() };
    assert!(source.to_string().contains("cluster_builder"), "{source}");
}
