//! Unexpected data in the keys of a lock, names that could be confused, and addresses as people paste them.

mod addresses;

use std::sync::Arc;
use std::time::Duration;

use leasehold::{
    AcquireError, BackendErrorKind, LockOptions, LostReason, Name, ReleaseError, Session,
};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::session_lock::{Lock, for_each};
use leasehold_tests::units::SECOND;
use leasehold_tests::{Server, eventually};
use redis::AsyncCommands;
use redis::aio::MultiplexedConnection;

fn keys_of(lock: &Lock) -> Vec<Vec<u8>> {
    let keys = lock.keys();
    [&keys.holds, &keys.queue, &keys.timeouts, &keys.token, &keys.gone, &keys.notes]
        .map(|key| key.to_vec())
        .into()
}

/// This is tested for each key, with a free lock and a held one.
#[tokio::test]
async fn foreign_data_is_reported_and_left_alone() {
    async fn scenario(kind: Kind, session: Session, mut connection: MultiplexedConnection) {
        let lock = |kind: Kind| kind.lock(&session, format!("{kind:?}"), LockOptions::default());
        let (lock, mut reported) = (lock(kind), 0);
        for key in keys_of(&lock) {
            for is_held in [false, true] {
                let guard =
                    if is_held { lock.try_acquire().await.expect("an answer") } else { None };
                let existed: u64 = connection.exists(&key).await.expect("EXISTS");
                if existed == 1 {
                    continue; // the lock uses this key at the moment
                }
                let () = connection.set(&key, "theirs").await.expect("SET");
                match lock.acquire_within(3 * SECOND).await {
                    Ok(next) => drop(next.release().await),
                    Err(AcquireError::TimedOut { .. }) => assert!(guard.is_some()),
                    Err(AcquireError::Backend { source: cause, .. }) => {
                        assert_eq!(cause.kind(), BackendErrorKind::WrongType);
                        reported += 1;
                    }
                    Err(other) => panic!("{other:?}"),
                }
                drop(guard);
                let idle = async || session.statistics().tracked == 0;
                eventually(TIMEOUT, "the session is idle", idle).await;
                let left: String = connection.get(&key).await.expect("GET");
                assert_eq!(left, "theirs", "{}", key.escape_ascii());
                let _: u64 = connection.del(&key).await.expect("DEL");
            }
        }
        assert!(reported >= 4, "{reported} errors");
        lock.acquire().await.expect("it is free").release().await.expect("still held");
    }
    let server = Arc::new(Server::start());
    for_each(Kind::ALL, |kind| {
        let server = server.clone();
        async move { scenario(kind, session(&server.url()).await, server.connection().await).await }
    })
    .await;
}

#[tokio::test]
async fn hold_that_was_overwritten_is_lost() {
    async fn scenario(kind: Kind, session: Session, mut connection: MultiplexedConnection) {
        let options = LockOptions::default().lease(4 * SECOND);
        let lock = kind.lock(&session, format!("{kind:?}"), options);
        let guard = lock.acquire().await.expect("it is free");
        let () = connection.set(&*lock.keys().holds, "theirs").await.expect("SET");
        let reason = guard.lost().await;
        assert!(matches!(reason, LostReason::NotOwner | LostReason::Unreachable), "{reason:?}");
        assert!(matches!(guard.release().await, Err(ReleaseError::Lost(_))));
        let left: String = connection.get(&*lock.keys().holds).await.expect("GET");
        assert_eq!(left, "theirs");
    }
    let server = Server::start();
    let (session, connection) = (session(&server.url()).await, server.connection().await);
    for_each(Kind::ALL, |kind| scenario(kind, session.clone(), connection.clone())).await;
}

/// Entries of another version, or written by hand, count as holders. Nothing changes them.
#[tokio::test]
async fn unreadable_holder_is_busy() {
    let server = Server::start();
    let (session, mut connection) = (session(&server.url()).await, server.connection().await);
    let layouts: [&[(&[u8], &[u8])]; 4] = [
        &[(b"\xff\0\x01", b"\xfe\0junk")],
        &[(b"owner", b"\xff"), (b"token", b"not a number"), (b"u|30000|w|i", b"99999999999999|x")],
        &[(b"id", b"|||"), (b"token", b"")],
        &[(b"id", b"1e400|1|"), (b"cooling", b"other")],
    ];
    for kind in [Kind::Mutex, Kind::FairLock] {
        let lock = kind.lock(&session, "a", LockOptions::default());
        for fields in layouts {
            let () = connection.hset_multiple(&*lock.keys().holds, fields).await.unwrap();
            let before: Vec<(Vec<u8>, Vec<u8>)> =
                connection.hgetall(&*lock.keys().holds).await.unwrap();
            assert!(lock.try_acquire().await.unwrap().is_none());
            let waited = lock.acquire_within(Duration::ZERO).await;
            assert!(matches!(waited, Err(AcquireError::TimedOut { .. })), "{waited:?}");
            let after: Vec<(Vec<u8>, Vec<u8>)> =
                connection.hgetall(&*lock.keys().holds).await.unwrap();
            assert_eq!(before, after);
            server.flushall().await;
        }
    }
}

/// One waiter has expired, one has an unreadable deadline, and one is alive but has no inbox. Unknown messages
/// are ignored too.
#[tokio::test]
async fn unreadable_waiters_and_messages_are_skipped() {
    let server = Server::start();
    let (session, mut connection) = (session(&server.url()).await, server.connection().await);
    for kind in Kind::ALL {
        let lock = kind.rival().lock(&session, format!("{kind:?}"), LockOptions::default());
        let guard = lock.acquire().await.unwrap();
        let (keys, next) = (lock.keys(), lock.waiter(1).await);
        for (id, value) in [("dead", "1|o|n"), ("odd", "x|y"), ("alive", "99999999999999|o|n")] {
            let _: u64 = connection.zadd(&*keys.queue, id, 0).await.unwrap();
            let _: u64 = connection.hset(&*keys.timeouts, id, value).await.unwrap();
        }
        let inboxes: Vec<String> =
            redis::cmd("PUBSUB").arg("CHANNELS").query_async(&mut connection).await.unwrap();
        for message in ["", "x", "x 1", "x 1 -1 99999999999999999999 x", "\u{0} 2", "proof"] {
            let _: u64 = connection.publish(&inboxes[0], message).await.unwrap();
        }
        guard.release().await.unwrap();
        next.await.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn names_that_look_alike_are_different_locks() {
    let server = Server::start();
    let plain = session(&server.url()).await;
    let prefixed = Session::builder(server.url()).unwrap().prefix("app:").connect().await.unwrap();
    let names = [
        Name::new("a"),
        Name::new("a:queue"),
        Name::new("a}:queue"),
        Name::new("{a}"),
        Name::new("a%3Aqueue"),
        Name::new("g=a"),
        Name::in_group("g", "a"),
        Name::in_group("g=a", "a"),
        Name::new(b"\0\xff"),
        Name::new([b'n'; 512]),
    ];
    let mut guards = Vec::new();
    for session in [&plain, &prefixed] {
        for kind in [Kind::Mutex, Kind::FairLock, Kind::Write, Kind::AllPermits] {
            for name in &names {
                let lock =
                    kind.lock(session, name.clone(), LockOptions::default().lease(60 * SECOND));
                let guard = lock.try_acquire().await.unwrap();
                guards.push(guard.unwrap_or_else(|| panic!("{kind:?} {name} is free")));
                assert!(lock.try_acquire().await.unwrap().is_none());
            }
        }
    }
}
