//! TLS handshakes get more time once they have timed out for 20 s. The simulation encrypts nothing, so these tests count
//! connections. Black holes need a real network; see `server/tls/handshakes.rs`.

use std::net::Ipv4Addr;
use std::time::Duration;

use leasehold_mutex::{Session, SessionBuilder};
use leasehold_simulation::{Cluster, Network, Replicated, Server};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::sleep;

use super::{has_inbox, open, use_lock, within};

const OLD: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const NEW: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

fn play(scenario: impl AsyncFn(&Network) + Copy + Send + Sync + 'static) {
    // This fails if another test has installed it.
    #[expect(deprecated, reason = "the provider of the command, which compiles quickly")]
    drop(rustls::crypto::ring::default_provider().install_default());
    super::play(scenario);
}

fn encrypted() -> SessionBuilder {
    Session::builder("rediss://server/").unwrap()
}

/// The server accepts connections, and answers nothing.
fn hang(server: &Server, span: Duration) {
    server.cut_process("test");
    server.freeze(span);
}

async fn handshakes(server: &Server, span: Duration) -> u64 {
    let before = server.accepted();
    sleep(span).await;
    server.accepted() - before
}

/// The inbox and the background connection each begin a handshake once in 10 s.
async fn assert_patient(server: &Server) {
    let count = handshakes(server, MINUTE).await;
    assert!((6..=14).contains(&count), "{count}");
}

/// Both start over about once a second, and the health check adds its own connections.
async fn assert_hasty(server: &Server) {
    let count = handshakes(server, 5 * SECOND).await;
    assert!(count >= 10, "{count}");
}

/// An outage of 20 s is handled in haste until its end, and costs nothing afterwards.
async fn short_outage(server: &Server) {
    hang(server, 20 * SECOND);
    sleep(15 * SECOND).await;
    assert_hasty(server).await;
    within(SECOND, || has_inbox(server)).await;
    sleep(2 * SECOND).await;
}

/// Returns while the server still hangs, for another 37 s.
async fn long_outage(server: &Server) {
    hang(server, 2 * MINUTE);
    sleep(23 * SECOND).await;
    assert_patient(server).await;
}

#[test]
fn patience_sets_in_and_ends() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let (session, _) = open(encrypted()).await;
        long_outage(&server).await;
        within(38 * SECOND, || has_inbox(&server)).await;
        use_lock(&session).await.unwrap();
        short_outage(&server).await;
    });
}

#[test]
fn short_outages_do_not_add_up() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let _session = open(encrypted()).await;
        for _ in 0..3 {
            short_outage(&server).await;
        }
    });
}

#[test]
fn plain_tcp_and_closed_ports_get_no_patience() {
    play(async |network| {
        let (plain, closed) = (network.add_server("plain", 1), network.add_server("server", 1));
        let _plain = open(Session::builder("redis://plain/").unwrap()).await;
        let _encrypted = open(encrypted()).await;
        hang(&plain, HOUR);
        closed.restart(MINUTE);
        sleep(MINUTE).await;
        short_outage(&closed).await;
        assert_hasty(&plain).await;
    });
}

#[test]
fn long_connect_timeout_is_patient_at_once() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let _session = open(encrypted().connect_timeout(10 * SECOND)).await;
        hang(&server, HOUR);
        assert_patient(&server).await;
    });
}

#[test]
fn patience_ends_when_the_name_moves() {
    play(async |network| {
        let [old, new] = [OLD, NEW].map(|address| network.add_server(&address.to_string(), 1));
        network.set_name("server", Some(OLD), MS);
        let _session = open(encrypted()).await;
        long_outage(&old).await;
        network.set_name("server", Some(NEW), MS);
        hang(&new, HOUR);
        within(2 * SECOND, || new.accepted() > 0).await;
        sleep(5 * SECOND).await;
        assert_hasty(&new).await;
    });
}

#[test]
fn rotating_addresses_get_patience_too() {
    play(async |network| {
        let server = network.add_server(&OLD.to_string(), 1);
        network.point(&NEW.to_string(), &server);
        network.set_name("server", Some(OLD), MS);
        let _session = open(encrypted()).await;
        hang(&server, HOUR);
        let rotate = async {
            for address in [OLD, NEW].repeat(15) {
                network.set_name("server", Some(address), MS);
                sleep(3 * SECOND).await;
            }
        };
        let observe = async {
            sleep(30 * SECOND).await;
            assert_patient(&server).await;
        };
        tokio::join!(rotate, observe);
    });
}

fn through_sentinels() -> SessionBuilder {
    let sentinels = (1..=3).map(|number| format!("rediss://sentinel-{number}/"));
    Session::sentinel_builder(sentinels, "rediss://primary/").unwrap()
}

/// The session has to follow within a second.
async fn fail_over(group: &Replicated) {
    group.promote();
    group.sentinels().iter().for_each(|sentinel| group.inform(sentinel));
    within(SECOND, || has_inbox(&group.primary())).await;
}

#[test]
fn patience_delays_no_sentinel_failover() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (session, _) = open(through_sentinels()).await;
        long_outage(&group.primary()).await;
        fail_over(&group).await;
        use_lock(&session).await.unwrap();
    });
}

#[test]
fn lazy_session_follows_a_failover_despite_patience() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let _session = through_sentinels().connect_lazy().unwrap();
        long_outage(&group.primary()).await;
        fail_over(&group).await;
    });
}

fn cluster(network: &Network) -> (Cluster, SessionBuilder) {
    let seeds = (1..=3).map(|number| format!("rediss://node-{number}/"));
    (Cluster::start(network, "node", 3, 1), Session::cluster_builder(seeds).unwrap())
}

#[test]
fn patience_spares_other_masters_and_successors() {
    play(async |network| {
        let (cluster, builder) = cluster(network);
        let [other, master, _, replica] = cluster.nodes() else { unreachable!("four nodes") };
        cluster.add_replica(master, replica);
        let (session, _) = open(builder).await;
        long_outage(master).await;
        short_outage(other).await;
        cluster.fail_over(master, replica);
        within(2 * SECOND, || has_inbox(replica)).await;
        use_lock(&session).await.unwrap();
    });
}

/// Each handshake outlasts both the connect timeout and the response timeout.
#[test]
fn lazy_sessions_open_despite_slow_handshakes() {
    play(async |network| {
        let (cluster, builder) = cluster(network);
        let others =
            [network.add_server("server", 1), Replicated::start(network, 1, 3, 3).primary()];
        let servers = [&cluster.nodes()[..3], &others].concat();
        servers.iter().for_each(|server| network.set_handshake_time(server, 4 * SECOND));
        let sessions =
            [builder, encrypted(), through_sentinels()].map(|it| it.connect_lazy().unwrap());
        sleep(MINUTE).await;
        assert_eq!(Vec::from_iter(servers.iter().map(has_inbox)), [true; 5]);
        servers.iter().for_each(|server| network.set_handshake_time(server, Duration::ZERO));
        for session in sessions {
            use_lock(&session).await.unwrap();
        }
    });
}
