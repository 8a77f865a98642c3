//! A server at its `maxmemory` refuses subscriptions.

use leasehold_multi_lock::{QuorumLock, QuorumOptions};
use leasehold_mutex::{Event, Mutex, Session};
use leasehold_queue::JobQueue;
use leasehold_simulation::{Cluster, Network, Replicated, Server};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{builder, has_inbox, lock, open, play, use_lock, within};

#[test]
fn new_session_frees_a_lock_and_polls_until_there_is_room() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let (holder, _) = open(builder()).await;
        let guard = lock(&holder).acquire().await.unwrap();
        let end = Instant::now() + 3 * MINUTE;
        server.fill_until(end);
        let (operator, events) = open(builder()).await;
        lock(&operator).force_release(|_| true).await.unwrap();
        within(SECOND, || !guard.is_held()).await;
        operator.preflight().await.unwrap();

        sleep_until(end + 1100 * MS).await;
        let events = events.all();
        let [Event::Polling { reason }, Event::InboxUp] = &events[..] else { panic!("{events:?}") };
        assert!(reason.starts_with("OOM"), "{reason}");
    });
}

#[test]
fn full_shard_leaves_the_others_usable() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        cluster.nodes()[0].fill_until(Instant::now() + HOUR);
        let (session, _) = open(cluster.session()).await;
        use_lock(&session).await.unwrap();
        assert!(has_inbox(&cluster.nodes()[1]));
    });
}

#[test]
fn holds_of_a_quarantine_survive() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let builder = || group.session(0).quarantine(3, 3 * SECOND);
        let (old, _) = open(builder()).await;
        let guard = Mutex::new(&old, "held").unwrap().acquire().await.unwrap();
        group.primary().fill_until(Instant::now() + MINUTE);
        group.primary().cut_process("test");
        let (new, _) = open(builder()).await;
        assert!(!has_inbox(&group.primary()));
        sleep(MINUTE).await;
        guard.release().await.unwrap();
        use_lock(&new).await.unwrap();
    });
}

#[test]
fn one_lost_test_message_does_not_make_a_full_server_a_proxy() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let end = Instant::now() + MINUTE;
        group.primary().fill_until(end);
        let (session, _) = open(group.session(0).quarantine(3, 3 * SECOND)).await;
        sleep_until(end).await;
        group.primary().lose_message("test");
        let _guard = lock(&session).acquire_within(MINUTE).await.unwrap();
        group.primary().assert_faults_fired();
    });
}

#[test]
fn quarantined_session_gets_a_lock_as_soon_as_there_is_room() {
    for tenths in 0..10 {
        play(async move |network| {
            let group = Replicated::start(network, 1, 3, 3);
            let builder = || group.session(0).quarantine(3, 3 * SECOND);
            let (_keeps_the_marker, _) = open(builder()).await;
            let end = Instant::now() + 10 * SECOND + tenths * 100 * MS;
            group.primary().fill_until(end);
            let (session, _) = open(builder()).await;
            let error = lock(&session).acquire().await.unwrap_err();
            assert!(error.to_string().contains("out of memory"), "{error}");
            sleep_until(end + MS).await;
            let _guard = lock(&session).acquire_within(50 * MS).await.unwrap();
        });
    }
}

#[test]
fn quarantined_worker_does_not_flood_a_full_server_with_connections() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let builder = || group.session(0).quarantine(3, 3 * SECOND);
        let (producer, _) = open(builder()).await;
        for key in 0..16 {
            JobQueue::new(&producer, "q").unwrap().push(&key.to_string(), "").await.unwrap();
        }
        group.primary().fill_until(Instant::now() + 21 * SECOND);
        let (session, _) = open(builder()).await;
        let before = group.primary().accepted();
        let queue = JobQueue::new(&session, "q").unwrap();
        let (done, jobs) = std::sync::mpsc::channel();
        let mut work = Box::pin(
            queue.work(16, move |_| std::future::ready(done.send(()).map_err(Into::into))),
        );
        timeout(20 * SECOND, &mut work).await.unwrap_err();
        let connections = group.primary().accepted() - before;
        assert!(connections <= 10 * 20 + 2, "{connections}");
        timeout(MINUTE, work).await.unwrap_err();
        assert_eq!(jobs.try_iter().count(), 16);
    });
}

#[test]
fn quorum_lock_without_subscriptions_names_the_full_server() {
    play(async |network| {
        let (servers, sessions) = three_servers(network).await;
        let end = Instant::now() + MINUTE;
        servers.iter().for_each(|server| fill_and_unsubscribe(server, end));
        sleep(SECOND).await;
        let lock = QuorumLock::new(&sessions, "lock").unwrap();
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.to_string().contains("out of memory"), "{error}");
        let _guard = lock.acquire_within(2 * MINUTE).await.unwrap();
    });
}

#[test]
fn full_server_hides_no_lasting_error_of_a_quorum_lock() {
    play(async |network| {
        let (servers, sessions) = three_servers(network).await;
        fill_and_unsubscribe(&servers[0], Instant::now() + MINUTE);
        servers[1].answer_scripts(Some("-NOPERM no scripts"));
        sleep(SECOND).await;
        let error = QuorumLock::new(&sessions, "lock").unwrap().acquire().await.unwrap_err();
        assert!(error.to_string().contains("NOPERM"), "{error}");
    });
}

#[test]
fn new_quorum_lock_is_granted_as_soon_as_the_servers_have_room() {
    play(async |network| {
        let (servers, sessions) = three_servers(network).await;
        let end = Instant::now() + MINUTE;
        servers.iter().for_each(|server| fill_and_unsubscribe(server, end));
        sleep_until(end).await;
        let lock = QuorumLock::new(&sessions, "lock").unwrap();
        assert!(lock.try_acquire().await.unwrap().is_some());
    });
}

#[test]
fn lost_subscription_delays_no_majority() {
    play(async |network| {
        let (servers, sessions) = three_servers(network).await;
        let try_new = async |name| QuorumLock::new(&sessions, name).unwrap().try_acquire().await;
        let _first = try_new("first").await.unwrap();
        sleep(SECOND).await; // New locks share a check for this long.
        servers[0].refuse_connections(MINUTE);
        fill_and_unsubscribe(&servers[0], Instant::now());
        sleep(SECOND / 10).await;
        let began = Instant::now();
        assert!(try_new("second").await.unwrap().is_some());
        assert!(began.elapsed() < SECOND / 50, "{:?}", began.elapsed());
    });
}

#[test]
fn wait_for_lost_subscriptions_ends_after_four_node_timeouts() {
    play(async |network| {
        let (servers, sessions) = three_servers(network).await;
        let options = QuorumOptions::default().node_timeout(50 * MS);
        let new_lock = |name| QuorumLock::with_options(&sessions, name, options.clone()).unwrap();
        let _first = new_lock("first").try_acquire().await.unwrap();
        sleep(SECOND).await; // New locks share a check for this long.
        for server in &servers {
            server.refuse_connections(SECOND);
            fill_and_unsubscribe(server, Instant::now());
        }
        sleep(SECOND / 10).await;
        let (lock, began) = (new_lock("second"), Instant::now());
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.to_string().contains("lost its subscription"), "{error}");
        assert!((200 * MS..210 * MS).contains(&began.elapsed()), "{:?}", began.elapsed());
        let began = Instant::now();
        lock.try_acquire().await.unwrap_err();
        assert!((50 * MS..60 * MS).contains(&began.elapsed()), "again: {:?}", began.elapsed());
        sleep(2 * SECOND).await;
        assert!(lock.try_acquire().await.unwrap().is_some());
    });
}

#[test]
fn quorum_lock_does_not_flood_a_nearly_full_server_with_connections() {
    play(async |network| {
        let (servers, sessions) = three_servers(network).await;
        let end = Instant::now() + 10 * SECOND;
        servers[0].nearly_fill_until(end);
        fill_and_unsubscribe(&servers[0], Instant::now());
        let (lock, before) = (QuorumLock::new(&sessions, "lock").unwrap(), servers[0].accepted());
        while Instant::now() < end {
            lock.acquire().await.unwrap().release().await.unwrap();
            sleep(5 * MS).await;
        }
        let connections = servers[0].accepted() - before;
        assert!(connections <= 10 * 10 + 10, "{connections}");
        sleep(SECOND).await;
        assert!(has_inbox(&servers[0]));
    });
}

fn fill_and_unsubscribe(server: &Server, end: Instant) {
    server.fill_until(end);
    server.cut(server.connections().into_iter().find(|it| server.is_subscribed(*it)).unwrap());
}

async fn three_servers(network: &Network) -> (Vec<Server>, Vec<Session>) {
    let (mut servers, mut sessions) = (Vec::new(), Vec::new());
    for (name, seed) in [("a", 1), ("b", 2), ("c", 3)] {
        servers.push(network.add_server(name, seed));
        sessions.push(Session::connect(&format!("redis://{name}/")).await.unwrap());
    }
    (servers, sessions)
}
