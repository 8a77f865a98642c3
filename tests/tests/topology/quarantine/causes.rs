//! An event and the preflight name what began a quarantine. The sessions are idle meanwhile.

use std::time::Duration;

use leasehold::{Event, Session, Severity};
use leasehold_tests::scene::{EventLog, TIMEOUT, run_command};
use leasehold_tests::topology::start_together;
use leasehold_tests::units::SECOND;
use leasehold_tests::{Server, eventually};
use tokio::time::sleep;

use super::{finding, follow, promote, start};

/// Long enough for a preflight on a busy machine.
const LONG_LEASE: Duration = Duration::from_secs(9);

async fn open(url: String, events: &EventLog) -> Session {
    let builder = events.record(Session::builder(url).unwrap()).connect_timeout(5 * SECOND);
    builder.quarantine(3, LONG_LEASE).connect().await.unwrap()
}

async fn assert_reported(events: &EventLog, cause: &'static str) {
    eventually(TIMEOUT, cause, async || events.all().contains(&Event::QuarantineCause { cause }))
        .await;
    assert_eq!(
        events.count(|event| matches!(event, Event::QuarantineCause { .. })),
        1,
        "{events:?}"
    );
}

/// Makes the marker the last of a minute of them, which is a problem.
async fn assert_remedy(server: &Server, session: &Session, remedy: &str) {
    run_command(server, &["HINCRBY", "lh1:quarantine", "first", "-60000000"]).await;
    let (severity, text) = finding(session).await;
    assert!(severity == Severity::Problem && text.ends_with(remedy), "{text}");
}

async fn evict_all(server: &Server) {
    run_command(server, &["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"]).await;
    run_command(server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    run_command(server, &["CONFIG", "SET", "maxmemory", "0"]).await;
}

/// The server loses its marker too.
#[tokio::test]
async fn restart_and_eviction_are_named() {
    let upset = async |cause, remedy| {
        let (server, events) = (start(), EventLog::default());
        let builder = events.record(super::builder(&server, 1)).quarantine(1, LONG_LEASE);
        let session = builder.connect().await.unwrap();
        if cause == "restart" {
            server.restart()
        } else {
            evict_all(&server).await
        }
        assert_reported(&events, cause).await;
        let (_, text) = finding(&session).await;
        assert!(text.ends_with(cause), "{text}");
        assert_remedy(&server, &session, remedy).await;
    };
    tokio::join!(upset("restart", "why it restarts"), upset("eviction", "to noeviction"));
}

#[tokio::test]
async fn replica_and_promotion_are_named() {
    let [master, replica] = &*start_together(2, start) else { unreachable!() };
    let events = EventLog::default();
    let session = open(master.url(), &events).await;
    follow(replica, master.addr().port()).await;
    assert_reported(&events, "replica").await;
    let (_, text) = finding(&session).await;
    assert!(text.ends_with("a replica has connected"), "{text}");

    promote(replica).await;
    follow(master, replica.addr().port()).await;
    let events = EventLog::default();
    let session = open(replica.url(), &events).await;
    assert_reported(&events, "promotion").await;
    assert_remedy(replica, &session, "why they fail over").await;
}

#[tokio::test]
async fn unknown_cause_has_a_remedy_too() {
    let server = start();
    let builder = super::builder(&server, 1).quarantine(1, LONG_LEASE);
    assert_remedy(&server, &builder.connect().await.unwrap(), "for evictions and flushes").await;
}

/// Such a master remembers its former replication id, as a promoted replica does.
#[tokio::test]
async fn restart_from_a_snapshot_is_no_promotion() {
    let [master, replica] = &*start_together(2, start) else { unreachable!() };
    follow(replica, master.addr().port()).await;
    open(master.url(), &EventLog::default()).await.shutdown(TIMEOUT).await.unwrap();
    // The master may still be busy with the snapshot for its replica.
    let saves =
        async || redis::cmd("SAVE").exec_async(&mut master.connection().await).await.is_ok();
    eventually(TIMEOUT, "it saves", saves).await;
    sleep(2 * SECOND).await; // Redis counts its uptime in whole seconds.
    master.restart();
    let events = EventLog::default();
    let _session = open(master.url(), &events).await;
    assert_reported(&events, "restart").await;
}
