//! If no session opens, the error names the cause, and no other one.

use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};

use leasehold::BackendErrorKind::{self, Auth, Tls, Unreachable, Unsupported};
use leasehold::{ConnectError, Session, SessionBuilder};
use leasehold_tests::scene::{TIMEOUT, run_command};
use leasehold_tests::topology::Sentinels;
use leasehold_tests::units::SECOND;
use leasehold_tests::{Authority, ClosedPort, FaultProxy, Pick, Server};

/// A part of each hint.
const HINTS: [&str; 9] = [
    "wants TLS",
    "not speak TLS",
    "twemproxy",
    "no master",
    "max number of clients",
    "Lua scripts",
    "is a sentinel",
    "does not speak the protocol",
    "password alone",
];

/// The session fails with this kind, and with no hint that `cause` lacks.
async fn assert_cause(
    builder: Result<SessionBuilder, ConnectError>,
    kind: BackendErrorKind,
    cause: &str,
) {
    let opening = builder.expect("an address").connect_timeout(4 * SECOND).connect();
    let failed = tokio::time::timeout(2 * TIMEOUT, opening).await.expect("it gives up");
    let Err(ConnectError::Connect(error)) = failed else { panic!("{failed:?}") };
    let text = error.to_string();
    assert!(error.kind() == kind && text.contains(cause), "{kind:?}, {cause}: {text}");
    assert!(HINTS.iter().all(|hint| cause.contains(hint) || !text.contains(hint)), "{text}");
}

/// The address of a server that writes this to each client, and closes the connection. It ends with the test's process.
fn closing_after(greeting: &'static str) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            client.write_all(greeting.as_bytes()).ok();
        }
    });
    format!("redis://{address}/")
}

fn with_tls(url: &str) -> Result<SessionBuilder, ConnectError> {
    Session::builder(&Authority::new().client(&url.replace("redis:", "rediss:")))
}

#[tokio::test]
async fn full_server_says_so() {
    let server = Server::builder().socket().arg("--maxclients", "1").start();
    let mut only = None;
    // The server may not have noticed yet that the connection of its start has ended.
    let is_in = async || {
        only = server.client().get_multiplexed_async_connection().await.ok();
        only.is_some()
    };
    leasehold_tests::eventually(TIMEOUT, "one client is connected", is_in).await;
    for url in [server.url(), server.url() + "1", server.socket_url()] {
        assert_cause(Session::builder(url), Unreachable, "max number of clients reached").await;
    }
}

#[tokio::test]
async fn protected_mode_is_a_refusal() {
    let url = closing_after("-DENIED Redis is running in protected mode. In this mode…\r\n");
    assert_cause(Session::builder(url), Auth, "running in protected mode").await;
}

#[tokio::test]
async fn proxy_without_a_master_is_not_taken_for_tls() {
    let url = closing_after("");
    assert_cause(Session::builder(&url), Unreachable, "proxy does while it has no master").await;
    assert_cause(with_tls(&url), Unreachable, "proxy does while it has no master").await;
}

/// twemproxy closes the connection on every command that it does not know.
#[tokio::test]
async fn proxy_that_closes_on_hello_is_unsupported() {
    for server in [Server::start(), Server::builder().password("hush").start()] {
        let proxy = FaultProxy::to(&server);
        proxy.cut_after_request(Pick::any().containing("HELLO"));
        assert_cause(Session::builder(proxy.url()), Unreachable, "as twemproxy does").await;
    }
}

#[tokio::test]
async fn tls_on_one_side_names_the_right_scheme() {
    let (encrypted, plain) = (Server::builder().tls(&Authority::new()).start(), Server::start());
    let without_tls = Session::builder(encrypted.url().replace("rediss:", "redis:"));
    assert_cause(without_tls, Unreachable, "wants TLS: use rediss://").await;
    assert_cause(with_tls(&plain.url()), Unreachable, "does not speak TLS: use redis://").await;
}

#[tokio::test]
async fn silent_and_absent_servers_get_no_hint() {
    let (frozen, closed) =
        (Server::builder().tls(&Authority::new()).start(), ClosedPort::reserve());
    frozen.freeze();
    assert_cause(Session::builder(&frozen.client()), Unreachable, "timed out").await;
    assert_cause(with_tls(&closed.url()), Unreachable, "refused").await;
}

#[tokio::test]
async fn other_protocol_is_recognised() {
    let url = closing_after("HTTP/1.1 400 Bad Request\r\n\r\n");
    assert_cause(Session::builder(&url), Unreachable, "does not speak the protocol").await;
    assert_cause(with_tls(&url), Tls, "does not speak TLS").await;
}

#[tokio::test]
async fn sentinel_is_not_taken_for_a_server_without_scripts() {
    let sentinels = Sentinels::start().await;
    assert_cause(Session::builder(&sentinels.urls()[0]), Unsupported, "is a sentinel").await;
}

#[tokio::test]
async fn mistakes_in_the_address_are_named() {
    let server = Server::start();
    let database = Session::builder(server.url() + "99");
    assert_cause(database, BackendErrorKind::Server, "DB index is out of range").await;
    run_command(&server, &["CONFIG", "SET", "requirepass", "hush"]).await;
    let with_login = |login| Session::builder(format!("redis://{login}{}/", server.addr()));
    assert_cause(with_login("hush@"), Auth, "password alone").await;
    assert_cause(with_login(""), Auth, "NOAUTH").await;
    assert_cause(with_login("app:wrong@"), Auth, "WRONGPASS").await;
}

#[test]
fn unusable_address_asks_for_no_feature_that_is_on() {
    for refused in [
        Session::builder("rediss://host:port/"),
        Session::cluster_builder(["redis+unix:///socket"]),
    ] {
        let text = refused.expect_err("an error").to_string();
        assert!(
            text.contains("nodes and sentinels need a host") && !text.contains("feature"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn user_who_may_not_select_lacks_a_permission() {
    let server = Server::start();
    let rule = ["ACL", "SETUSER", "app", "on", ">hush", "~*", "&*", "+@all", "-select"];
    run_command(&server, &rule).await;
    let builder = Session::builder(format!("redis://app:hush@{}/1", server.addr()));
    assert_cause(builder, BackendErrorKind::NoPermission, "'select'").await;
}

#[tokio::test]
async fn acquire_that_selects_its_database_outlasts_a_long_script() {
    let server = Server::builder().arg("--lua-time-limit", "10").start();
    let session = Session::connect(&(server.url() + "1")).await.unwrap();
    let mutex = leasehold::Mutex::new(&session, "order").unwrap();
    let mut other = server.client().get_connection().unwrap();
    let mut commands = redis::pipe();
    commands
        .cmd("CLIENT")
        .arg(&["KILL", "TYPE", "normal"])
        .cmd("EVAL")
        .arg("while true do end")
        .arg(0);
    other.send_packed_command(&commands.get_packed_pipeline()).unwrap();
    let is_busy = async || redis::cmd("PING").exec(&mut server.client()).is_err();
    leasehold_tests::eventually(TIMEOUT, "the script runs", is_busy).await;
    let end_script = async {
        tokio::time::sleep(SECOND).await;
        redis::cmd("SCRIPT").arg("KILL").exec(&mut server.client()).unwrap();
    };
    let (acquired, ()) = tokio::join!(mutex.acquire_within(TIMEOUT), end_script);
    acquired.unwrap().release().await.unwrap();
}
