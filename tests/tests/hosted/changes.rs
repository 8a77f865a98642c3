//! A service changes while a session is open, as when its database is divided into shards.

use futures_util::future::join_all;
use leasehold::{Event, LockOptions, MultiLock, Session};
use leasehold_tests::proxy::Profile;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{EventLog, TIMEOUT, session_with_timeout};
use leasehold_tests::units::SECOND;
use leasehold_tests::{FaultProxy, Pick, Server, eventually};

async fn plain_session(server: &Server) -> (FaultProxy, Session, EventLog) {
    let proxy = FaultProxy::to(server);
    let (session, events) = session_with_timeout(proxy.url(), TIMEOUT).await;
    (proxy, session, events)
}

#[tokio::test]
async fn renewals_follow_slots_that_appear_later() {
    let server = Server::start();
    let (proxy, session, events) = plain_session(&server).await;
    let options = LockOptions::default().lease(6 * SECOND);
    let lock = |number: u32| Kind::Mutex.lock(&session, number.to_string(), options.clone());
    let guards = join_all((0..50).map(async |number| lock(number).acquire().await.unwrap())).await;
    proxy.imitate(Profile::EnforcedSlots);
    tokio::time::sleep(7 * SECOND).await;
    assert!(guards.iter().all(|guard| guard.is_held()));
    assert_eq!(events.all(), [], "no renewal has failed");
}

#[tokio::test]
async fn multi_lock_follows_slots_that_appear_later() {
    let server = Server::start();
    for waits in [false, true] {
        let (proxy, session, _) = plain_session(&server).await;
        proxy.imitate(Profile::EnforcedSlots);
        let members =
            ["a", "b"].map(|name| Kind::Mutex.lock(&session, name, LockOptions::default()));
        let both = MultiLock::all(members);
        let guard = match waits {
            true => both.acquire_within(TIMEOUT).await.unwrap(),
            false => both.try_acquire().await.unwrap().expect("they are free"),
        };
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn session_polls_once_scripts_fall_silent() {
    let server = Server::start();
    let (proxy, session, events) = plain_session(&server).await;
    proxy.imitate(Profile::ShardedMessages);
    let lock = Kind::Mutex.lock(&session, "a", LockOptions::default());
    let polls = async || {
        let guard = lock.acquire().await.unwrap();
        let next = lock.waiter(1).await;
        guard.release().await.unwrap();
        next.await.unwrap().release().await.unwrap();
        events.count(|event| matches!(event, Event::Polling { .. })) == 1
    };
    eventually(2 * TIMEOUT, "the session notices it", polls).await;
}

#[tokio::test]
async fn redirect_names_the_remedy() {
    let server = Server::start();
    let (proxy, session, _) = plain_session(&server).await;
    proxy.replace_replies(Pick::every(1), "-MOVED 1 127.0.0.1:1");
    let lock = Kind::Mutex.lock(&session, "a", LockOptions::default());
    let refused = lock.acquire_within(2 * SECOND).await.unwrap_err();
    assert!(refused.to_string().contains("cluster_builder"), "{refused}");
}
