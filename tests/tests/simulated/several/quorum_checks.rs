//! New quorum locks share the check that their servers are distinct.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_multi_lock::{AcquireError, QuorumLock, QuorumOptions};
use leasehold_mutex::Mutex;
use leasehold_tests::units::{MS, SECOND};
use leasehold_tower::{PermitLayer, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

use super::{Client, Servers, host, with_servers};

const NODE_TIMEOUT: Duration = Duration::from_millis(50);

fn new_lock(client: &Client) -> QuorumLock {
    client.quorum_lock(QuorumOptions::default())
}

/// Returns the time of the acquire.
async fn use_once(lock: &QuorumLock) -> Duration {
    let start = Instant::now();
    let guard = lock.try_acquire().await.unwrap().unwrap();
    let time = start.elapsed();
    guard.release().await.unwrap();
    time
}

/// A client whose sessions have just passed a check.
async fn checked_client(servers: &Servers) -> Client {
    let client = servers.client("test").await;
    use_once(&new_lock(&client)).await;
    client
}

async fn checks(servers: &Servers, lock: &QuorumLock) -> usize {
    servers.all[0].start_recording();
    use_once(lock).await;
    String::from_utf8_lossy(&servers.all[0].take_recording()).matches("NUMSUB").count()
}

#[test]
fn check_is_shared_for_a_second_and_only_for_a_first_vote() {
    with_servers(3, async |servers| {
        let client = checked_client(servers).await;
        let reused = new_lock(&client);
        for expected in [0, 1, 0] {
            assert_eq!(checks(servers, &reused).await, expected);
        }
        sleep(SECOND).await;
        assert_eq!(checks(servers, &reused).await, 0);
        for expected in [1, 0, 0] {
            assert_eq!(checks(servers, &new_lock(&client)).await, expected);
        }
    });
}

#[test]
fn session_remembers_at_most_64_checks() {
    with_servers(3, async |servers| {
        let common = servers.client("test").await.sessions[0].clone();
        let mut clients = Vec::new();
        for _ in 0..65 {
            let mut client = checked_client(servers).await;
            client.sessions[0] = common.clone();
            clients.push(client);
        }
        let (extra, remembered) = clients.split_last().unwrap();
        let locks: Vec<_> = (remembered.iter().enumerate())
            .map(|(number, it)| QuorumLock::new(&it.sessions, number.to_string()).unwrap())
            .collect();
        join_all(locks.iter().map(use_once)).await;

        for (client, expected) in [(extra, 1), (extra, 1), (&clients[0], 0), (&clients[63], 0)] {
            assert_eq!(checks(servers, &new_lock(client)).await, expected);
        }
        sleep(SECOND).await;
        for expected in [1, 0] {
            assert_eq!(checks(servers, &new_lock(extra)).await, expected);
        }
    });
}

#[test]
fn other_sessions_and_new_connections_are_checked_at_once() {
    with_servers(3, async |servers| {
        let other = servers.client("other").await;
        let client = checked_client(servers).await;
        let mixed =
            [&client.sessions[0], &client.sessions[1], &other.sessions[0]].map(Clone::clone);
        let refused = QuorumLock::new(&mixed, "mixed").unwrap().try_acquire().await;
        assert!(matches!(refused, Err(AcquireError::Config(_))), "{refused:?}");

        servers.network.reroute("test", &host(0), &servers.all[1]);
        sleep(300 * MS).await;
        client.mutex("reconnects").is_locked().await.unwrap();
        let refused = new_lock(&client).try_acquire().await;
        assert!(matches!(refused, Err(AcquireError::Config(_))), "{refused:?}");
    });
}

#[test]
fn server_that_refuses_writes_costs_one_timeout() {
    with_servers(3, async |servers| {
        let client = checked_client(servers).await;
        servers.all[2].answer_scripts(Some("-NOREPLICAS not enough good replicas"));
        use_once(&new_lock(&client)).await;
        for _ in 0..10 {
            assert!(use_once(&new_lock(&client)).await < 2 * NODE_TIMEOUT);
        }
        servers.all[2].answer_scripts(None);
        sleep(10 * SECOND).await;
    });
}

#[test]
fn late_check_of_a_reused_lock_only_reports_a_shared_server() {
    with_servers(3, async |servers| {
        let lock = new_lock(&checked_client(servers).await);
        use_once(&lock).await;
        servers.all.iter().for_each(|it| it.forbid(Some("PUBSUB")));
        use_once(&lock).await;
        servers.all.iter().for_each(|it| it.forbid(None));

        servers.all.iter().for_each(|it| it.silence_process("test", SECOND));
        let start = Instant::now();
        lock.try_acquire().await.unwrap_err();
        assert!(start.elapsed() < 2 * NODE_TIMEOUT);
        sleep(5 * SECOND).await;

        servers.network.reroute("test", &host(0), &servers.all[1]);
        sleep(SECOND).await;
        assert!(matches!(lock.try_acquire().await, Err(AcquireError::Config(_))));
    });
}

#[test]
fn first_vote_outlasts_a_stall() {
    with_servers(3, async |servers| {
        let client = checked_client(servers).await;
        servers.all.iter().for_each(|it| it.silence_process("test", 120 * MS));
        assert!(use_once(&new_lock(&client)).await >= 120 * MS);
    });
}

#[test]
fn new_locks_skip_a_frozen_server_until_it_is_back() {
    with_servers(3, async |servers| {
        let client = checked_client(servers).await;
        servers.all[2].silence_process("test", 5 * SECOND);
        assert!(use_once(&new_lock(&client)).await < 5 * NODE_TIMEOUT);
        for _ in 0..20 {
            assert!(use_once(&new_lock(&client)).await < NODE_TIMEOUT / 2);
            sleep(100 * MS).await;
        }
        sleep(10 * SECOND).await;
        assert_eq!(new_lock(&client).acquire().await.unwrap().nodes_held(), 3);
    });
}

#[test]
fn idle_session_notices_a_frozen_server_and_its_return() {
    with_servers(3, async |servers| {
        let client = checked_client(servers).await;
        let distant = &servers.all[2];
        distant.connections().into_iter().for_each(|id| distant.delay(id, 15 * MS));
        sleep(2 * SECOND).await;
        distant.silence_process("test", SECOND);
        assert!(use_once(&new_lock(&client)).await >= 4 * NODE_TIMEOUT);
        sleep(400 * MS).await;
        assert!(use_once(&new_lock(&client)).await < NODE_TIMEOUT / 2);
        sleep(500 * MS).await;
        assert_eq!(new_lock(&client).acquire().await.unwrap().nodes_held(), 3);
    });
}

#[test]
fn stalled_server_still_decides_between_busy_and_unreachable() {
    with_servers(3, async |servers| {
        let client = checked_client(servers).await;
        let guard = new_lock(&servers.client("holder").await).acquire().await.unwrap();
        servers.all[0].answer_scripts(Some("-ERR broken"));
        servers.all[2].silence_process("test", 300 * MS);
        new_lock(&client).try_acquire().await.unwrap_err();

        assert!(new_lock(&client).try_acquire().await.unwrap().is_none());
        servers.all[0].answer_scripts(None);
        guard.release().await.unwrap();
    });
}

#[test]
fn distant_server_still_votes_after_a_cancelled_call() {
    with_servers(3, async |servers| {
        let client = checked_client(servers).await;
        let distant = &servers.all[2];
        distant.connections().into_iter().for_each(|id| distant.delay(id, 15 * MS));
        let semaphore = Semaphore::new(&client.sessions[2], "s", 1).unwrap();
        let _permit = semaphore.acquire().await.unwrap();
        let other = Mutex::new(&client.sessions[2], "other").unwrap();
        let cancel_and_acquire = async || {
            sleep(100 * MS).await;
            timeout(3 * MS, other.is_locked()).await.unwrap_err();
            sleep(2 * NODE_TIMEOUT).await;
            assert_eq!(new_lock(&client).acquire().await.unwrap().nodes_held(), 3);
        };
        cancel_and_acquire().await;

        // A fail-open waiter keeps a health check running, although nothing has failed.
        let layer = PermitLayer::new(move |(): &()| semaphore.many(1)).fail_open();
        let service = layer.layer(service_fn(|()| ready(Ok::<_, Infallible>(()))));
        tokio::select! {
            served = service.oneshot(()) => panic!("{served:?}"),
            () = cancel_and_acquire() => {}
        }
    });
}

/// The round trip to the last server takes twice `lag`.
fn move_away(servers: &Servers, lag: Duration) {
    let distant = &servers.all[2];
    distant.connections().into_iter().for_each(|id| distant.delay(id, lag));
}

#[test]
fn reused_lock_waits_for_a_server_that_is_back() {
    with_servers(3, async |servers| {
        let lock = new_lock(&servers.client("test").await);
        use_once(&lock).await;
        move_away(servers, 15 * MS);
        servers.all[2].silence_process("test", 80 * MS);
        assert!(use_once(&lock).await >= NODE_TIMEOUT);
        sleep(SECOND).await;
        for _ in 0..5 {
            let guard = lock.acquire().await.unwrap();
            assert_eq!(guard.nodes_held(), 3);
            guard.release().await.unwrap();
        }
    });
}

#[test]
fn server_that_is_always_late_slows_one_attempt() {
    with_servers(3, async |servers| {
        let lock = new_lock(&servers.client("test").await);
        use_once(&lock).await;
        move_away(servers, 35 * MS);
        assert!(use_once(&lock).await >= NODE_TIMEOUT);
        for _ in 0..10 {
            sleep(200 * MS).await;
            assert!(use_once(&lock).await < NODE_TIMEOUT / 2);
        }
    });
}

/// Whichever connection carries the votes, the others show a healthy server.
#[test]
fn half_dead_server_slows_few_attempts() {
    for connection in 0..3 {
        with_servers(3, async move |servers| {
            let lock = new_lock(&servers.client("test").await);
            use_once(&lock).await;
            let server = &servers.all[2];
            server.delay(server.connections()[connection], 35 * MS);
            let mut slow = 0;
            for _ in 0..100 {
                sleep(300 * MS).await;
                slow += u32::from(use_once(&lock).await >= NODE_TIMEOUT);
            }
            assert!(slow <= 7, "{slow} slow attempts with connection {connection}");
        });
    }
}
