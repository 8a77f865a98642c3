//! TLS with a private certificate authority, and Unix sockets.

mod deployed;
#[cfg(target_os = "linux")]
mod handshakes;
mod unusable;

use std::process::Command;

use leasehold::{
    AcquireError, BackendErrorKind, ConnectError, LockOptions, QuorumLock, Session, SessionBuilder,
};
use leasehold_tests::observe::kill_connections;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, inboxes};
use leasehold_tests::session_lock::Lock;
use leasehold_tests::topology::{Cluster, Sentinels};
use leasehold_tests::units::SECOND;
use leasehold_tests::verbs::causes;
use leasehold_tests::{Authority, ClosedPort, Server, eventually};

type Built = Result<SessionBuilder, ConnectError>;

async fn open(builder: Built) -> Session {
    let builder = builder.expect("an address").connect_timeout(TIMEOUT);
    builder.connect().await.expect("a session")
}

/// The kind and the full text of the error with which a session fails to open.
async fn refused(builder: Built) -> (BackendErrorKind, String) {
    let failed = builder.expect("an address").connect_timeout(TIMEOUT).connect().await;
    let Err(ConnectError::Connect(error)) = failed else { panic!("{failed:?}") };
    (error.kind(), causes(&error).map(|cause| format!("{cause} {cause:?} ")).collect())
}

fn lock(session: &Session) -> Lock {
    Kind::Mutex.lock(session, "a", LockOptions::default().lease(4 * SECOND))
}

async fn acquire_and_release(session: &Session) {
    lock(session).acquire().await.expect("granted").release().await.expect("still held");
}

/// Renews a lock and hands it over by a message, twice. In between, all connections break.
async fn assert_lock_works(server: &Server, address: impl Fn() -> Built) {
    let (one, two) = (open(address()).await, open(address()).await);
    for pushed in 1..=2 {
        let guard = lock(&one).acquire().await.expect("it is free");
        let next = lock(&two).waiter(1).await;
        let renewals = one.statistics().renewals + 4;
        let renewed = async || one.statistics().renewals >= renewals;
        eventually(TIMEOUT, "it is renewed beyond its lease", renewed).await;
        guard.release().await.expect("still held");
        next.await.expect("no panic inside").release().await.expect("still held");
        assert_eq!(two.statistics().pushed_grants, pushed);
        assert_eq!(kill_connections(server, "pubsub").await, 2);
        kill_connections(server, "normal").await;
        eventually(TIMEOUT, "both subscribe again", async || inboxes(server).await == 2).await;
    }
}

#[tokio::test]
async fn lock_works_over_tls() {
    let authority = Authority::new();
    let server = Server::builder().password("hush").tls(&authority).start();
    let client = authority.client(&server.url());
    assert_lock_works(&server, || Session::builder(&client)).await;
}

#[tokio::test]
async fn lock_works_over_a_unix_socket() {
    let server = Server::builder().password("hush").socket().start();
    assert_lock_works(&server, || Session::builder(server.socket_url())).await;
    let folder = tempfile::tempdir().unwrap();
    let missing = format!("redis+unix://{}/none", folder.path().display());
    let (kind, text) = refused(Session::builder(&missing)).await;
    assert!(kind == BackendErrorKind::Unreachable && text.contains("No such file"), "{text}");
    let socket = redis::Client::open(&*missing).unwrap();
    for nodes in [
        Session::cluster_builder(["redis://127.0.0.1/", &missing]),
        Session::cluster_builder([&socket]),
        Session::sentinel_builder([&missing], "orders"),
        Session::sentinel_builder(["redis://127.0.0.1/"], &missing),
        Session::sentinel_builder([&socket], &socket),
    ] {
        assert!(matches!(nodes, Err(ConnectError::Url)), "nodes need a TCP address: {nodes:?}");
    }
}

/// I19
#[tokio::test]
async fn untrusted_server_is_sent_no_password() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let server = Server::builder().password("hush").tls(&authority).start();
    for builder in
        [Session::builder(&stranger.client(&server.url())), Session::builder(server.url())]
    {
        server.reset_stats().await;
        let (kind, text) = refused(builder).await;
        assert_eq!(kind, BackendErrorKind::Tls, "{text}");
        assert!(text.contains("invalid peer certificate") && !text.contains("hush"), "{text}");
        // This one call is from the test's own connection.
        assert_eq!(server.command_calls().await.of(&["hello", "auth"]), 1);
    }
}

#[tokio::test]
async fn certificates_are_for_one_host_and_one_client() {
    let authority = Authority::new();
    let named = Server::builder().tls_as(&authority, "localhost").start();
    let (kind, text) = refused(Session::builder(&authority.client(&named.url()))).await;
    assert!(kind == BackendErrorKind::Tls && text.contains("not valid for name"), "{text}");
    let by_name = named.url().replace("127.0.0.1", "localhost");
    acquire_and_release(&open(Session::builder(&authority.client(&by_name))).await).await;

    let closed = Server::builder().arg("--tls-auth-clients", "yes").tls(&authority).start();
    let (kind, text) = refused(Session::builder(&authority.client(&closed.url()))).await;
    assert!(kind == BackendErrorKind::Tls && text.contains("CertificateRequired"), "{text}");
    let client = authority.client_with_certificate(&closed.url());
    acquire_and_release(&open(Session::builder(&client)).await).await;
}

/// Crypto providers are global, and other tests here install one. So this test runs itself again in a new process.
#[test]
fn tls_needs_a_crypto_provider() {
    const INSIDE: &str = "LEASEHOLD_WITHOUT_PROVIDER";
    if std::env::var_os(INSIDE).is_none() {
        let mut again = Command::new(std::env::current_exe().unwrap());
        again.args(["--exact", "tls::tls_needs_a_crypto_provider", "--nocapture"]);
        let ended = again.env(INSIDE, "1").output().unwrap();
        let text = String::from_utf8_lossy(&ended.stdout);
        assert!(ended.status.success() && text.contains("refused, then opened"), "{ended:?}");
        return;
    }
    let closed = ClosedPort::reserve();
    let nowhere = &format!("rediss://{}/", closed.addr());
    let without_provider = async || {
        for builder in [
            Session::builder(nowhere),
            Session::cluster_builder([nowhere]),
            Session::sentinel_builder([nowhere], "orders"),
            Session::sentinel_builder([closed.url()], "rediss://orders/"),
        ] {
            let failed = builder.unwrap().connect().await;
            assert!(matches!(failed, Err(ConnectError::NoCryptoProvider)), "{failed:?}");
        }
        let (kind, _) = refused(Session::builder(closed.url())).await;
        assert_eq!(kind, BackendErrorKind::Unreachable, "without TLS, no provider is needed");
        let authority = Authority::new(); // installs a provider
        let server = Server::builder().tls(&authority).start();
        acquire_and_release(&open(Session::builder(&authority.client(&server.url()))).await).await;
    };
    tokio::runtime::Runtime::new().unwrap().block_on(without_provider());
    println!("refused, then opened");
}

#[tokio::test]
async fn cluster_and_sentinels_work_over_tls() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let cluster = Cluster::start_with_tls(3, &authority).await;
    let node = &cluster.urls()[0];
    let session = open(Session::cluster_builder([&authority.client(node)])).await;
    for name in ["a", "b", "c"] {
        let lock = Kind::Mutex.lock(&session, name, LockOptions::default());
        let guard = lock.acquire().await.unwrap();
        let next = lock.waiter(1).await;
        guard.release().await.unwrap();
        next.await.unwrap().release().await.unwrap();
    }
    assert_eq!(session.statistics().pushed_grants, 3);
    for node in cluster.nodes() {
        assert_eq!(node.dbsize().await, 1, "each master has the token of one name");
    }
    let sentinels = Sentinels::start_with_tls(&authority).await;
    let (sentinel, master) = (&sentinels.urls()[0], format!("rediss://{}/", sentinels.service()));
    let by_sentinel = |sentinel_authority: &Authority, master_authority: &Authority| {
        let sentinel = sentinel_authority.client(sentinel);
        Session::sentinel_builder([&sentinel], &master_authority.client(&master))
    };
    acquire_and_release(&open(by_sentinel(&authority, &authority)).await).await;
    for builder in [
        Session::cluster_builder([&stranger.client(node)]),
        Session::cluster_builder([node]),
        by_sentinel(&stranger, &authority),
        by_sentinel(&authority, &stranger),
    ] {
        let (kind, text) = refused(builder).await;
        assert_eq!(kind, BackendErrorKind::Tls, "{text}");
    }
}

#[tokio::test]
async fn quorum_lock_refuses_two_addresses_of_one_server() {
    let (server, other) = (Server::builder().socket().start(), Server::start());
    let mut sessions = Vec::new();
    for url in [server.url(), other.url(), server.socket_url()] {
        sessions.push(open(Session::builder(&url)).await);
    }
    let lock = QuorumLock::new(&sessions, "a").unwrap();
    let refused = lock.try_acquire().await;
    let Err(AcquireError::Config(error)) = refused else { panic!("{refused:?}") };
    assert!(error.to_string().contains("sessions 0 and 2"), "{error}");
}
