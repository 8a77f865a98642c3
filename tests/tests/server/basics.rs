//! Multi-locks, latches and roles. The other primitives are tested by the scenarios.

use std::time::Duration;

use futures_util::FutureExt;
use leasehold::{Latch, LockOptions, MultiLock, Session};
use leasehold_leader::Role;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::{Server, eventually};
use tokio::time::{Instant, sleep};

async fn two_sessions(server: &Server) -> (Session, Session) {
    (session(&server.url()).await, session(&server.url()).await)
}

/// I16
#[tokio::test]
async fn multi_lock_holds_all_or_nothing() {
    let server = Server::start();
    let (one, two) = two_sessions(&server).await;
    let locks = |session: &Session| {
        let lock = |kind: &Kind| kind.lock(session, format!("{kind:?}"), LockOptions::default());
        Kind::ALL.iter().map(lock).collect::<Vec<_>>()
    };
    let all = MultiLock::all(locks(&one));
    let guard = all.acquire().await.unwrap();
    for (kind, lock) in Kind::ALL.iter().zip(locks(&two)) {
        let is_shared = *kind == Kind::Read;
        assert_eq!(lock.try_acquire().await.unwrap().is_some(), is_shared, "{kind:?}");
    }
    guard.release().await.unwrap();
    for kind in Kind::ALL {
        let rival = kind.rival().lock(&two, format!("{kind:?}"), LockOptions::default());
        let held = rival.acquire().await.unwrap();
        assert!(all.try_acquire().await.unwrap().is_none(), "{kind:?}");
        held.release().await.unwrap();
    }
    all.try_acquire().await.unwrap().expect("all members are free").release().await.unwrap();
}

#[tokio::test]
async fn latch_opens_for_all_waiters() {
    let server = Server::start();
    let (one, two) = two_sessions(&server).await;
    let latch = |session| Latch::new(session, "a").unwrap();
    assert!(latch(&one).arm(2).await.unwrap());
    let waiting = [&one, &one, &two].map(|session| {
        let latch = latch(session);
        tokio::spawn(async move { latch.wait().await })
    });
    let all_wait = async || one.statistics().listening == 2 && two.statistics().listening == 1;
    eventually(TIMEOUT, "all wait", all_wait).await;
    assert_eq!(latch(&one).count_down().await.unwrap(), 1);
    assert!(waiting.iter().all(|waiter| !waiter.is_finished()));
    assert_eq!(latch(&two).count_down().await.unwrap(), 0);
    for waiter in waiting {
        waiter.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn role_has_one_leader_at_a_time() {
    let server = Server::start();
    let (one, two) = two_sessions(&server).await;
    let lead = async |session: &Session| {
        let work = |_| async {
            let began = Instant::now();
            sleep(Duration::from_millis(200)).await;
            began..Instant::now()
        };
        Role::new(session, "a").unwrap().run(work).boxed().await.unwrap()
    };
    let (a, b) = tokio::join!(lead(&one), lead(&two));
    assert!(a.end <= b.start || b.end <= a.start, "{a:?} overlaps {b:?}");
}
