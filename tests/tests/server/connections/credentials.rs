//! Passwords that rotate. The simulated server has no users.

use std::pin::Pin;
use std::sync::{Arc, Mutex};

use futures_util::{Stream, StreamExt, stream};
use leasehold::{BackendErrorKind, ConnectError, LockOptions, Session, SessionBuilder};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, mutex, run_command};
use leasehold_tests::topology::{Cluster, Sentinels};
use leasehold_tests::units::SECOND;
use leasehold_tests::{ClosedPort, Server, eventually};
use redis::{BasicAuth, ErrorKind, RedisResult, StreamingCredentialsProvider};
use tokio::sync::watch;

use super::lazy::{assert_works_soon, refusal};

type Items = Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send>>;

struct Provider<F>(F);

impl<F: Fn() -> Items + Send + Sync> StreamingCredentialsProvider for Provider<F> {
    fn subscribe(&self) -> Items {
        self.0()
    }
}

/// Each token has a user of its own, so the server shows which token a connection uses.
fn token(number: u32) -> RedisResult<BasicAuth> {
    Ok(BasicAuth::new(format!("user{number}"), format!("hush{number}")))
}

fn outage() -> RedisResult<BasicAuth> {
    Err((ErrorKind::Io, "the vault is sealed").into())
}

/// A provider that gives the present value, and then each new one.
fn following(
    tokens: &watch::Sender<RedisResult<BasicAuth>>,
) -> impl StreamingCredentialsProvider + use<> {
    let tokens = tokens.subscribe();
    Provider(move || {
        let mut tokens = tokens.clone();
        tokens.mark_changed();
        let next = |mut tokens: watch::Receiver<RedisResult<BasicAuth>>| async move {
            tokens.changed().await.ok()?;
            let token = tokens.borrow_and_update().clone();
            Some((token, tokens))
        };
        stream::unfold(tokens, next).boxed()
    })
}

async fn issue(server: &Server, number: u32) {
    let (user, password) = (format!("user{number}"), format!(">hush{number}"));
    run_command(server, &["ACL", "SETUSER", &user, "on", &password, "~*", "&*", "+@all"]).await;
}

/// Also closes the connections that use the token.
async fn revoke(server: &Server, number: u32) {
    run_command(server, &["ACL", "DELUSER", &format!("user{number}")]).await;
}

/// The ids of the connections that use the token.
async fn users(server: &Server, number: u32) -> Vec<String> {
    let mut connection = server.connection().await;
    let list: String =
        redis::cmd("CLIENT").arg("LIST").query_async(&mut connection).await.expect("CLIENT LIST");
    let lines =
        list.lines().filter(|line| line.split(' ').any(|it| it == format!("user=user{number}")));
    lines.filter_map(|line| line.split(' ').next().map(str::to_owned)).collect()
}

/// Holds a lock through three rotations, and then hands it over by a message. The second also breaks all connections.
async fn assert_hold_outlasts_rotations(
    servers: &[&Server],
    build: impl FnOnce(&watch::Sender<RedisResult<BasicAuth>>) -> SessionBuilder,
) {
    let tokens = watch::Sender::new(token(0));
    for server in servers {
        for number in 0..=3 {
            issue(server, number).await;
        }
    }
    let session = build(&tokens).connect_timeout(TIMEOUT).connect().await.expect("a session");
    let lock = Kind::Mutex.lock(&session, "a", LockOptions::default().lease(3 * SECOND));
    let guard = lock.acquire().await.expect("it is free");
    for number in 1..=3 {
        tokens.send_modify(|it| *it = token(number));
        for server in servers {
            let moved = async || {
                users(server, number - 1).await.is_empty()
                    && !users(server, number).await.is_empty()
            };
            eventually(TIMEOUT, "all connections use the new token", moved).await;
            revoke(server, number - 1).await;
            if number == 2 {
                run_command(server, &["CLIENT", "KILL", "USER", "user2"]).await;
            }
        }
        let renewals = session.statistics().renewals + 2;
        eventually(TIMEOUT, "it is renewed", async || session.statistics().renewals >= renewals)
            .await;
    }
    let next = lock.waiter(1).await;
    guard.release().await.expect("still held");
    next.await.expect("no panic inside").release().await.expect("still held");
    assert_eq!(session.statistics().pushed_grants, 1);
    drop((lock, session));
    eventually(TIMEOUT, "the session lets go of its provider", async || tokens.is_closed()).await;
}

#[tokio::test]
async fn hold_outlasts_rotations() {
    let server = Server::builder().password("other").start();
    let url = format!("redis://nobody:expired@{}/1", server.addr());
    let build = |tokens: &_| Session::builder(url).unwrap().credentials(following(tokens));
    assert_hold_outlasts_rotations(&[&server], build).await;
}

#[tokio::test]
async fn hold_outlasts_rotations_in_a_cluster() {
    let cluster = Cluster::start(2, 0).await;
    let builder = Session::cluster_builder([&cluster.urls()[0]]).unwrap();
    let nodes: Vec<_> = cluster.nodes().iter().collect();
    assert_hold_outlasts_rotations(&nodes, |tokens| builder.credentials(following(tokens))).await;
}

#[tokio::test]
async fn hold_outlasts_rotations_under_sentinels() {
    let all = Sentinels::start().await;
    let (sentinel, master) = (&all.sentinels()[0], &all.servers()[0]);
    let builder = || Session::sentinel_builder([sentinel.url()], all.service()).unwrap();
    issue(master, 9).await;
    let unknown_to_sentinels = following(&watch::Sender::new(token(9)));
    builder().credentials(unknown_to_sentinels).connect_timeout(TIMEOUT).connect().await.unwrap();
    let build = |tokens: &_| {
        builder().credentials(following(tokens)).sentinel_credentials(following(tokens))
    };
    assert_hold_outlasts_rotations(&[sentinel, master], build).await;
}

#[tokio::test]
async fn hold_outlasts_a_failure_of_the_provider() {
    let (server, tokens) =
        (Server::builder().password("other").start(), watch::Sender::new(token(0)));
    issue(&server, 0).await;
    issue(&server, 1).await;
    let builder = Session::builder(server.url()).unwrap().credentials(following(&tokens));
    let session = builder.connect().await.unwrap();
    let lock = |name| mutex(&session, name, LockOptions::default().lease(6 * SECOND));
    let guard = lock("a").acquire().await.unwrap();

    tokens.send_modify(|it| *it = outage());
    run_command(&server, &["CLIENT", "KILL", "USER", "user0"]).await;
    lock("b").acquire().await.expect("the last token still works").release().await.unwrap();

    revoke(&server, 0).await;
    let error = lock("b").acquire().await.unwrap_err().to_string();
    assert!(error.contains("WRONGPASS") && error.contains("the vault is sealed"), "{error}");
    assert!(!error.contains("hush"), "{error}");

    tokens.send_modify(|it| *it = token(1));
    let renewals = session.statistics().renewals;
    eventually(TIMEOUT, "it is renewed", async || session.statistics().renewals > renewals).await;
    guard.release().await.expect("still held");
}

#[tokio::test]
async fn provider_that_gives_one_token_is_asked_again() {
    let (server, present) = (Server::builder().password("other").start(), Arc::new(Mutex::new(0)));
    issue(&server, 0).await;
    issue(&server, 1).await;
    let number = present.clone();
    let provider = Provider(move || stream::iter([token(*number.lock().unwrap())]).boxed());
    let builder = Session::builder(server.url()).unwrap().credentials(provider);
    let session = builder.connect_timeout(TIMEOUT).connect().await.unwrap();
    *present.lock().unwrap() = 1;
    revoke(&server, 0).await;
    mutex(&session, "a", LockOptions::default()).acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn session_without_credentials_names_the_provider() {
    let closed = ClosedPort::reserve();
    let builder = || Session::builder(closed.url()).unwrap();
    let providers: [(fn() -> Items, _); 3] = [
        (|| stream::iter([outage()]).boxed(), "provider has failed: the vault is sealed"),
        (|| stream::empty().boxed(), "provider gave nothing"),
        (|| panic!("on purpose"), "provider has panicked"),
    ];
    for (provider, expected) in providers {
        let failed = builder().credentials(Provider(provider)).connect().await;
        let Err(ConnectError::Connect(error)) = failed else { panic!("{failed:?}") };
        assert_eq!(error.kind(), BackendErrorKind::Auth);
        assert!(error.to_string().contains(expected), "{error}");
    }
    let misplaced = builder().sentinel_credentials(Provider(providers[0].0)).connect().await;
    assert!(matches!(misplaced, Err(ConnectError::Config(_))), "{misplaced:?}");
}

#[tokio::test]
async fn lazy_session_asks_a_failed_provider_again() {
    let (server, present) =
        (Server::builder().password("other").start(), Arc::new(Mutex::new(outage())));
    issue(&server, 0).await;
    let item = present.clone();
    let provider = Provider(move || stream::iter([item.lock().unwrap().clone()]).boxed());
    let session = Session::builder(server.url()).unwrap().credentials(provider);
    let session = session.connect_lazy().unwrap();
    assert!(refusal(&session, BackendErrorKind::Auth).await.contains("the vault is sealed"));
    *present.lock().unwrap() = token(0);
    assert_works_soon(&session).await;
}
