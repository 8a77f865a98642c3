//! An address that leads to two masters.

use leasehold::{AcquireError, BackendErrorKind, ConnectError, LockOptions, Session};
use leasehold_queue::PushError;
use leasehold_tests::fake::Switch;
use leasehold_tests::observe::kill_connections;
use leasehold_tests::scene::{TIMEOUT, keys_left, mutex, session};
use leasehold_tests::{Server, eventually, job_queue};

#[tokio::test]
async fn new_session_is_refused() {
    let (first, second) = (Server::start(), Server::start());
    let address = Switch::to(&first);
    address.balance_over(&[&first, &second]);
    let refused = Session::connect(address.url()).await.map(drop);
    let Err(ConnectError::Connect(error)) = refused else { panic!("{refused:?}") };
    assert_eq!(error.kind(), BackendErrorKind::SeveralMasters, "{error}");
    assert!(keys_left(&first).await.is_empty() && keys_left(&second).await.is_empty());
}

/// The first two connections of the second session agree, so only the warning makes it look further.
#[tokio::test]
async fn warning_refuses_a_session_whose_connections_agree() {
    let (first, second) = (Server::start(), Server::start());
    let address = Switch::to(&first);
    address.balance_over(&[&first, &second]);
    Session::connect(address.url()).await.map(drop).unwrap_err();
    let address = Switch::to(&first);
    address.balance_over(&[&first, &first, &first, &first, &second]);
    let refused = Session::connect(address.url()).await.map(drop);
    let Err(ConnectError::Connect(error)) = refused else { panic!("{refused:?}") };
    assert_eq!(error.kind(), BackendErrorKind::SeveralMasters, "{error}");
    Session::connect(first.url()).await.expect("a warning alone refuses nobody");
}

#[tokio::test]
async fn open_session_is_refused_until_one_master_is_left() {
    let (first, second) = (Server::start(), Server::start());
    let address = Switch::to(&first);
    let session = session(&address.url()).await;
    let lock = mutex(&session, "a", LockOptions::default());
    address.balance_over(&[&second, &first]);
    let is_refused = async || {
        kill_connections(&first, "pubsub").await;
        let tried = lock.try_acquire().await.map(drop);
        matches!(tried, Err(AcquireError::Backend { source, .. }) if source.kind() == BackendErrorKind::SeveralMasters)
    };
    eventually(TIMEOUT, "acquires are refused", is_refused).await;
    let pushed = job_queue::open(&session).push("a", "").await;
    assert!(matches!(pushed, Err(PushError::Backend { .. })), "{pushed:?}");
    address.balance_over(&[&first]);
    let lock = mutex(&session, "b", LockOptions::default());
    eventually(2 * TIMEOUT, "locks are back", async || lock.acquire().await.is_ok()).await;
}
