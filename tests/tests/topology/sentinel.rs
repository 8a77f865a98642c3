//! Sessions that find their master by sentinels.

mod foreign_group;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use leasehold_mutex::{ConnectError, LockOptions, Mutex, ReleaseError, Session, Severity, Subject};
use leasehold_tests::observe::kill_connections;
use leasehold_tests::scene::{TIMEOUT, mutex, run_command};
use leasehold_tests::topology::{Sentinels, Topology};
use leasehold_tests::units::SECOND;
use leasehold_tests::{ClosedPort, Server, eventually};
use tokio::task::JoinSet;

use crate::crowd::Crowd;
use crate::{primitives, sessions};

/// Addresses of dead sentinels and of other servers are skipped. The URL with the master's name can also contain a
/// user, a password and a database.
#[tokio::test]
async fn session_finds_the_master_by_one_sentinel() {
    let (sentinels, no_sentinel) = (Sentinels::start().await, Server::start());
    let dead = ClosedPort::reserve();
    let urls = [dead.url(), no_sentinel.url(), sentinels.urls()[0].clone()];
    let builder = Session::sentinel_builder(&urls, format!("redis://{}/3", sentinels.service()));
    let session = builder.unwrap().connect().await.unwrap();
    primitives::use_all(&session, "a").await;
    assert!(session.statistics().pushed_grants > 0);
    let master = &sentinels.servers()[0];
    let mut connection = master.connection().await;
    redis::cmd("SELECT").arg(3).exec_async(&mut connection).await.unwrap();
    let keys: u64 = redis::cmd("DBSIZE").query_async(&mut connection).await.unwrap();
    assert!(keys > 0 && master.dbsize().await == 0);
    let found = session.preflight().await.unwrap();
    assert!(found.about(Subject::Role).all(|it| it.severity == Severity::Good), "{found}");

    let unknown = Session::sentinel_builder(sentinels.urls(), "nobody").unwrap().connect().await;
    let Err(ConnectError::Connect(error)) = unknown else { panic!("{unknown:?}") };
    assert!(error.to_string().contains("no sentinel knows"), "{error}");
    for (urls, name) in [(&[][..], "orders"), (&["redis://a"], ""), (&["http://a"], "orders")] {
        assert!(matches!(Session::sentinel_builder(urls, name), Err(ConnectError::Url)));
    }
}

/// For a few seconds, the old master still accepts writes, which are then lost. Each task uses its own
/// names, so it can lose at most one lock or one release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_failover_fails_no_acquire() {
    let topology = Topology::Sentinels(Sentinels::start().await);
    let Topology::Sentinels(sentinels) = &topology else { unreachable!("created above") };
    let sessions = sessions(&topology).await;
    let mut crowd = Crowd::start(&topology, &sessions, "group").await;
    let (is_over, mut tasks) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for task in 0..5 {
        let options = LockOptions::default().lease(2 * SECOND).max_wait(3 * TIMEOUT);
        let lock = |name| mutex(&sessions[0], &format!("name-{name}"), options.clone());
        let locks: Vec<Mutex> = (0..20).map(|number| lock(number * 5 + task)).collect();
        let is_over = is_over.clone();
        tasks.spawn(async move {
            let (mut rounds, mut lost) = (0, 0);
            for lock in locks.iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let guard = lock.acquire().await.expect("granted by the new master");
                match guard.release().await {
                    Ok(()) | Err(ReleaseError::Unknown { .. }) => {}
                    Err(ReleaseError::Lost(_)) => lost += 1,
                    Err(other) => panic!("{other:?}"),
                }
                rounds += 1;
            }
            (rounds, lost)
        });
    }
    topology.replicated(&sentinels.servers()[0]).await;
    run_command(&sentinels.sentinels()[0], &["SENTINEL", "FAILOVER", sentinels.service()]).await;
    eventually(TIMEOUT, "there is a new master", async || sentinels.master().await != 0).await;
    crowd.wait_until_restored().await;
    crowd.count_down();
    crowd.finish().await;
    is_over.store(true, Ordering::Relaxed);
    for (rounds, lost) in tasks.join_all().await {
        assert!(rounds > 20 && lost <= 1, "{rounds} rounds, {lost} lost");
    }
}

/// The broken connections make the session doubt its master, and no sentinel settles that.
#[tokio::test]
async fn silent_sentinels_delay_no_call() {
    let sentinels = Sentinels::start().await;
    let builder = Session::sentinel_builder(sentinels.urls(), sentinels.service()).unwrap();
    // A lookup would wait for each sentinel for longer than a call may take.
    let builder = builder.connect_timeout(6 * TIMEOUT).response_timeout(TIMEOUT);
    let session = builder.connect().await.unwrap();
    let guard = mutex(&session, "held", LockOptions::default()).acquire().await.unwrap();
    sentinels.sentinels().iter().for_each(Server::freeze);
    kill_connections(&sentinels.servers()[0], "normal").await;
    let free = mutex(&session, "free", LockOptions::default());
    for _ in 0..5 {
        free.acquire_within(TIMEOUT).await.unwrap().release().await.unwrap();
        guard.extend(30 * SECOND).await.unwrap();
        tokio::time::sleep(SECOND / 10).await; // Lookups are at least 50 ms apart.
    }
    guard.release().await.unwrap();
}
