//! Slow name servers, and connections that time out.

use std::net::Ipv4Addr;
use std::time::Duration;

use leasehold_mutex::Session;
use leasehold_simulation::{Network, Server};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{builder, has_inbox, lock, open, play, use_lock, within};

const OLD: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const NEW: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

/// How long a lookup takes if the first name server is dead.
const SLOW: Duration = Duration::from_secs(5);

/// Opens a session at the old address. Then the name changes, and all connections break.
async fn reconnecting(
    network: &Network,
    to: Option<Ipv4Addr>,
    delay: Duration,
) -> (Session, [Server; 2]) {
    let servers = [OLD, NEW].map(|address| network.add_server(&address.to_string(), 1));
    network.set_name("server", Some(OLD), MS);
    let (session, _) = open(builder()).await;
    network.set_name("server", to, delay);
    servers[0].cut_process("test");
    (session, servers)
}

#[test]
fn slow_lookup_runs_once_and_keeps_nobody_waiting() {
    play(async |network| {
        let (session, [old, _]) = reconnecting(network, Some(OLD), SLOW).await;
        let guard = lock(&session).acquire_within(300 * MS).await.unwrap();
        sleep(SECOND).await;
        let connections = old.connections();
        sleep(MINUTE).await;
        guard.release().await.unwrap();
        assert_eq!((old.connections(), network.lookups("server")), (connections, 1));
    });
}

#[test]
fn prompt_answer_outranks_the_last_address() {
    play(async |network| {
        let (session, [old, new]) = reconnecting(network, Some(NEW), 100 * MS).await;
        let before = old.accepted();
        use_lock(&session).await.unwrap();
        within(SECOND, || has_inbox(&new)).await;
        assert_eq!(old.accepted(), before);
    });
}

#[test]
fn late_answer_closes_connections_to_another_address() {
    play(async |network| {
        let (session, [old, new]) = reconnecting(network, Some(NEW), SLOW).await;
        let guard = lock(&session).acquire().await.unwrap();
        within(SECOND, || old.connections().len() == 3).await;
        within(SLOW, || old.connections().is_empty()).await;
        within(SECOND, || has_inbox(&new) && !new.snapshot().is_empty()).await;
        assert!(guard.is_held(), "it has been reclaimed");
        assert_eq!(network.lookups("server"), 1, "the next answer might close them again");
    });
}

#[test]
fn failed_lookup_forgets_the_last_address() {
    play(async |network| {
        let (session, [old, _]) = reconnecting(network, None, SLOW).await;
        sleep(SLOW + SECOND).await;
        let error = lock(&session).acquire_within(200 * MS).await.unwrap_err();
        assert!(error.to_string().contains("DNS lookup"), "{error}");
        sleep(MINUTE).await;
        assert_eq!(old.connections(), []);
        assert!(network.lookups("server") <= 14, "one at a time");

        network.set_name("server", Some(OLD), SLOW);
        within(2 * SLOW + SECOND, || has_inbox(&old)).await;
    });
}

#[test]
fn opening_outlasts_one_timeout() {
    play(async |network| {
        network.add_server("server", 1).freeze(1500 * MS);
        use_lock(&open(builder()).await.0).await.unwrap();
    });
}

#[test]
fn error_names_the_step_and_only_a_timeout_is_repeated() {
    play(async |network| {
        network.add_server(&OLD.to_string(), 1).freeze(HOUR);
        network.add_server(&NEW.to_string(), 1).restart(HOUR);
        for (address, delay, text, seconds) in [
            (None, MS, "the DNS lookup failed: no such name", 0),
            (Some(OLD), SLOW, "the DNS lookup timed out", 2),
            (Some(OLD), MS, "the connection timed out", 2),
            (Some(NEW), MS, "connection refused", 0),
        ] {
            network.set_name("server", address, delay);
            let began = Instant::now();
            let error = builder().connect().await.unwrap_err();
            assert!(error.to_string().contains(text), "{error}");
            assert!(began.elapsed().abs_diff(seconds * SECOND) < 10 * MS, "{:?}", began.elapsed());
        }
    });
}
