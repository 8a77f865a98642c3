//! A session that is opened finds out what its server can do, and fails at once if locks cannot work.

use leasehold::{BackendErrorKind, ConnectError, Event, LockOptions, Session, Severity, Subject};
use leasehold_multi_lock::{QuorumLock, QuorumOptions};
use leasehold_tests::observe::{kill_connections, server_without};
use leasehold_tests::proxy::Profile;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, inboxes, run_command, session, session_with_timeout};
use leasehold_tests::topology::Cluster;
use leasehold_tests::units::SECOND;
use leasehold_tests::{FaultProxy, Server, acl, eventually};

/// Hands a lock from one task to another.
async fn hand_over(session: &Session) {
    let lock = Kind::Mutex.lock(session, "a", LockOptions::default());
    let guard = lock.acquire().await.unwrap();
    let next = lock.waiter(1).await;
    guard.release().await.unwrap();
    next.await.unwrap().release().await.unwrap();
}

async fn assert_unfit(url: &str, remedy: &str) {
    let refused =
        Session::builder(url).unwrap().connect_timeout(TIMEOUT).connect().await.unwrap_err();
    let ConnectError::Connect(cause) = &refused else { panic!("{refused:?}") };
    assert_eq!(cause.kind(), BackendErrorKind::Unsupported, "{refused}");
    assert!(refused.to_string().contains(remedy), "{refused}");
}

#[tokio::test]
async fn unfit_server_is_refused_with_the_remedy() {
    for (missing, remedy) in [
        (&["ZMSCORE"][..], "6.2 or newer"),
        (&["ZMSCORE", "HELLO", "SUBSCRIBE"], "6.2 or newer"),
        (&["EVAL", "EVALSHA"], "Lua scripts"),
    ] {
        let server = server_without(missing);
        assert_unfit(&server.url(), remedy).await;
    }
}

/// The session opens, because a program may use only names that this node has.
#[tokio::test]
async fn cluster_by_a_plain_url_names_the_remedy() {
    let (cluster, mut refusals) = (Cluster::start(2, 0).await, Vec::new());
    for url in cluster.urls() {
        let session = session(&url).await;
        let lock =
            leasehold::Mutex::with_options(&session, "a", LockOptions::default().wait_forever());
        let acquired = tokio::time::timeout(TIMEOUT, lock.unwrap().acquire()).await.unwrap();
        refusals.extend(acquired.err().map(|error| error.to_string()));
        let found = session.preflight().await.unwrap();
        assert_eq!(found.worst(), Severity::Problem, "{found}");
        assert!(found.to_string().contains("cluster_builder"), "{found}");
    }
    assert!(matches!(&refusals[..], [one] if one.contains("cluster_builder")), "{refusals:?}");
}

/// Unlike a profile, this server enforces real slots.
#[tokio::test]
async fn cluster_of_one_node_works_by_its_url() {
    let cluster = Cluster::start(1, 0).await;
    let found = session(&cluster.urls()[0]).await.preflight().await.unwrap();
    assert_eq!(found.worst(), Severity::Note, "{found}");
    assert!(
        found.to_string().contains("locks are renewed; the address may hide shards"),
        "{found}"
    );
}

#[tokio::test]
async fn server_without_a_pubsub_command_is_polled() {
    for command in ["SUBSCRIBE", "PUBLISH"] {
        let server = server_without(&[command]);
        let (session, events) = session_with_timeout(&server.url(), TIMEOUT).await;
        hand_over(&session).await;
        let [Event::Polling { reason }] = &events.all()[..] else { panic!("{events:?}") };
        assert!(reason.contains(command), "{reason}");
    }
}

/// A quorum lock usually tells its servers apart by their subscribers.
#[tokio::test]
async fn quorum_lock_works_without_subscriptions() {
    let servers = [(); 3].map(|()| server_without(&["SUBSCRIBE"]));
    let mut sessions = Vec::new();
    for server in &servers {
        sessions.push(session(&server.url()).await);
    }
    let options = QuorumOptions::default().node_timeout(3 * SECOND);
    for _ in 0..2 {
        run_command(&servers[0], &["FLUSHALL"]).await;
        let lock = QuorumLock::with_options(&sessions, "a", options.clone()).unwrap();
        assert_eq!(lock.acquire().await.unwrap().release().await.unwrap().released(), 3);
        let has_mark = servers[0].keys().await.iter().any(|key| key.starts_with(b"lh1:mark:"));
        assert!(has_mark, "each lock makes its own check");
    }
}

#[tokio::test]
async fn resp2_subscription_delivers_and_is_replaced() {
    let server = Server::start();
    let proxy = FaultProxy::imitating(&server, Profile::Resp2);
    let (session, events) = session_with_timeout(proxy.url(), TIMEOUT).await;
    kill_connections(&server, "pubsub").await;
    let is_back = async || events.all() == [Event::InboxDown, Event::InboxUp];
    eventually(TIMEOUT, "it subscribes again", is_back).await;
    let pushed = async || {
        hand_over(&session).await;
        session.statistics().pushed_grants > 0
    };
    eventually(TIMEOUT, "a grant arrives", pushed).await;
    drop(session);
    eventually(TIMEOUT, "the subscription ends", async || inboxes(&server).await == 0).await;
}

/// I19: the server repeats the arguments of `HELLO` in its error.
#[tokio::test]
async fn resp2_checks_passwords_and_rights() {
    let server = Server::builder().password("correct-horse").start();
    let proxy = FaultProxy::imitating(&server, Profile::Resp2);
    hand_over(&session(proxy.url()).await).await;
    for login in ["", ":battery-staple@"] {
        let refused =
            Session::connect(&format!("redis://{login}{}/", proxy.addr())).await.unwrap_err();
        let ConnectError::Connect(cause) = &refused else { panic!("{refused:?}") };
        assert_eq!(cause.kind(), BackendErrorKind::Auth, "{login}");
        assert!(!format!("{refused} {refused:?}").contains("battery"), "{refused:?}");
    }
    acl::user(&server, "app", "app:").await;
    let refused =
        Session::connect(&format!("redis://app:pass@{}/", proxy.addr())).await.unwrap_err();
    let ConnectError::Inbox(cause) = &refused else { panic!("{refused:?}") };
    assert_eq!(cause.kind(), BackendErrorKind::NoPermission, "a denied channel stays an error");
}

#[tokio::test]
async fn preflight_finds_shards_that_nothing_else_shows() {
    let server = Server::start();
    let proxy = FaultProxy::imitating(&server, Profile::SilentShards);
    let session = session(proxy.url()).await;
    // The names are random. Once in 128 runs, all are at one shard.
    let is_found = async || {
        let found = session.preflight().await.unwrap();
        found.about(Subject::Renewals).any(|finding| finding.severity == Severity::Problem)
    };
    eventually(TIMEOUT, "a renewal misses its lock", is_found).await;
}
