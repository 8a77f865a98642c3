//! `Session::health`, its events and its gauge.

use futures_util::future::{join, join_all};
use leasehold_mutex::{BackendErrorKind, Event, LockOptions, Mutex, Session};
use leasehold_simulation::{Cluster, Replicated, Server};
use leasehold_tests::scene::EventLog;
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::time::{Instant, sleep, timeout};

use super::{builder, lock, open, play, use_lock, within};

/// How many outages have started, and how many have ended.
fn outages(events: &EventLog) -> (usize, usize) {
    let started = events.count(|event| matches!(event, Event::OutageStarted { .. }));
    (started, events.count(|event| matches!(event, Event::OutageEnded { .. })))
}

/// Twenty requests a second for 20 seconds, whose callers hang up early.
async fn traffic(session: &Session) {
    let request = async |number: u32| {
        sleep(50 * MS * number).await;
        drop(timeout(200 * MS, Mutex::new(session, number.to_string()).unwrap().acquire()).await);
    };
    join_all((0..400).map(request)).await;
}

#[test]
fn idle_session_knows_of_an_outage_and_its_end() {
    type Fault = fn(&Server);
    let faults: [(Fault, &str); 5] = [
        (|server| server.silence_process("test", HOUR), "no reply in time"),
        (|server| server.restart(HOUR), "connection refused"),
        (|server| server.answer_scripts(Some("-LOADING wait")), "LOADING"),
        (|server| server.answer_scripts(Some("-BUSY wait")), "BUSY"),
        (|server| server.answer_scripts(Some("-NOAUTH log in")), "user or password"),
    ];
    for (inject, cause) in faults {
        for polls in [false, true] {
            play(async move |network| {
                let server = network.add_server("server", 1);
                if polls {
                    server.fill_until(Instant::now() + HOUR);
                }
                let (session, events) = open(builder()).await;
                session.health().unwrap();
                inject(&server);
                within(25 * SECOND, || session.health().is_err()).await;
                sleep(MINUTE).await;
                let error = session.health().unwrap_err();
                assert!(error.cause.to_string().contains(cause), "{error}");
                assert_eq!(error.servers, ["server:6379"]);
                assert_eq!(outages(&events), (1, 0), "{cause}");

                server.heal();
                server.answer_scripts(None);
                within(1100 * MS, || session.health().is_ok()).await;
                sleep(MINUTE).await;
                assert_eq!(outages(&events), (1, 1), "{cause}");
                assert!(!polls || !events.all().contains(&Event::InboxUp));
            });
        }
    }
}

#[test]
fn outage_lasts_if_the_server_returns_and_refuses_all_calls() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let (session, events) = open(builder()).await;
        server.restart(3 * SECOND);
        server.answer_scripts(Some("-BUSY wait"));
        sleep(6 * SECOND).await;
        assert!(session.health().unwrap_err().to_string().contains("BUSY"));
        assert_eq!(outages(&events), (1, 0));
        server.answer_scripts(None);
        within(1200 * MS, || outages(&events) == (1, 1)).await;
    });
}

#[test]
fn refused_wait_for_replicas_does_not_hide_an_outage() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let (session, _) = open(builder()).await;
        let options = LockOptions::default().lease(HOUR).wait_replicas(1, MINUTE);
        let mutex = Mutex::with_options(&session, "a", options).unwrap();
        sleep(SECOND).await;
        let calls = server.calls();
        let outage = async {
            while server.calls() == calls {
                sleep(MS).await;
            }
            server.answer_scripts(Some("-BUSY wait"));
            within(25 * SECOND, || session.health().is_err()).await;
        };
        join(mutex.acquire(), outage).await.0.unwrap_err();
    });
}

#[test]
fn busy_session_soon_reports_a_hung_server() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let (session, events) = open(builder()).await;
        server.freeze(15 * SECOND);
        join(traffic(&session), within(7 * SECOND, || session.health().is_err())).await;
        let events = events.all();
        let [
            Event::OutageStarted { .. },
            Event::InboxDown,
            Event::InboxUp,
            Event::OutageEnded { .. },
        ] = events[..]
        else {
            panic!("{events:?}")
        };
    });
}

#[test]
fn slow_server_and_dead_connections_are_no_outage() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let (session, events) = open(builder()).await;
        server.connections().into_iter().for_each(|id| server.silence(id, HOUR));
        sleep(MINUTE).await;
        server.set_cost(30 * MS);
        traffic(&session).await;
        sleep(MINUTE).await;
        assert_eq!(outages(&events), (0, 0));
    });
}

#[test]
fn outage_lists_only_failed_masters_and_ends_with_a_failover() {
    play(async |network| {
        let cluster = Cluster::start(network, "node", 3, 1);
        let [first, _, third, replica] = cluster.nodes() else { unreachable!("four nodes") };
        cluster.add_replica(third, replica);
        let (session, events) = open(cluster.session()).await;
        first.restart(5 * SECOND);
        third.restart(HOUR);
        sleep(3 * SECOND).await;
        assert_eq!(session.health().unwrap_err().servers, ["node-1:6379", "node-3:6379"]);
        use_lock(&session).await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(session.health().unwrap_err().servers, ["node-3:6379"]);
        cluster.fail_over(third, replica);
        within(SECOND, || outages(&events) == (1, 1)).await;
    });
}

#[test]
fn dead_sentinels_are_an_outage_only_without_a_master() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (session, _) = open(group.session(0)).await;
        group.sentinels().iter().for_each(|sentinel| sentinel.restart(HOUR));
        sleep(MINUTE).await;
        session.health().unwrap();
        group.switch_over();
        lock(&session).acquire_within(15 * MS).await.unwrap_err();
        sleep(5 * SECOND).await;
        assert_eq!(session.health().unwrap_err().servers[0], "sentinel-1:6379");
        group.sentinels().iter().for_each(Server::heal);
        within(SECOND, || session.health().is_ok()).await;
    });
}

#[test]
fn session_is_healthy_from_its_connection_until_its_drain() {
    play(async |network| {
        network.add_server("server", 1).restart(2 * SECOND);
        let session = builder().connect_lazy().unwrap();
        session.health().unwrap_err();
        sleep(SECOND).await;
        assert!(session.health().unwrap_err().to_string().contains("connection refused"));
        let _guard = lock(&session).acquire().await.unwrap();
        session.health().unwrap();
        timeout(SECOND, session.drain(MINUTE)).await.unwrap_err();
        assert_eq!(session.health().unwrap_err().cause.kind(), BackendErrorKind::Closed);
    });
}

#[test]
fn gauge_counts_sessions_in_an_outage() {
    play(async |network| {
        let recorder = PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        let _installed = metrics::set_default_local_recorder(&recorder);
        let shows =
            |count| handle.render().contains(&format!("leasehold_sessions_in_outage {count}"));
        let server = network.add_server("server", 1);
        let (first, _) = open(builder()).await;
        assert!(shows(0));
        server.restart(HOUR);
        let _second = builder().connect_lazy().unwrap();
        within(3 * SECOND, || shows(2)).await;
        drop(first);
        within(SECOND, || shows(1)).await;
        server.heal();
        within(SECOND, || shows(0)).await;
    });
}
