//! Histories in which simpler rules give two holders: `WAIT` alone, `min-replicas-to-write`, or a marker that knows less.

use leasehold::{AcquireError, ExtendError, LockOptions, Mutex, MutexGuard};
use leasehold_tests::fake::Switch;
use leasehold_tests::scene::{TIMEOUT, run_command};
use leasehold_tests::topology::start_together;
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{Server, eventually};
use tokio::time::sleep;

use super::{LEASE, LONG_LEASE, attach, builder, follow, hold, lock_at, promote, start};
use crate::info;

/// A primary with its replicas, and the link by which they reach it.
async fn group(size: usize) -> (Vec<Server>, Switch) {
    let servers = start_together(size, start);
    let link = Switch::to(&servers[0]);
    for replica in &servers[1..] {
        follow(replica, link.port()).await;
    }
    (servers, link)
}

/// Asks for the lock again and again until `first` has ended, and fails if it is granted before.
async fn compete(first: &MutexGuard, rival: &Mutex) {
    eventually(TIMEOUT, "the first holder ends", async || {
        let second = rival.try_acquire().await.ok().flatten();
        assert!(!(second.is_some_and(|it| it.is_held()) && first.is_held()), "two holders");
        !first.is_held()
    })
    .await;
}

fn assert_no_majority(acquired: Result<Option<MutexGuard>, AcquireError>) {
    assert!(matches!(acquired, Err(AcquireError::NotReplicated { .. })), "{acquired:?}");
}

/// The holder goes on at the new primary. Its hold expires at the old one, which grants the lock again.
#[tokio::test]
async fn survivor_goes_on_and_the_old_primary_lets_nobody_in() {
    let (servers, link) = group(3).await;
    let [a, b, c] = &*servers else { unreachable!() };
    // The holder has to outlast the failover on a busy machine.
    let (address, lease) = (Switch::to(a), LONG_LEASE);
    let open = async |url: String| {
        let builder = leasehold::Session::builder(url).unwrap().connect_timeout(5 * SECOND);
        Mutex::new(&builder.quarantine(3, lease).connect().await.unwrap(), "a").unwrap()
    };
    let (one, two) = (open(address.url()).await, open(a.url()).await);
    let first = hold(&one).await;
    let holds = async |server: &Server| server.keys().await.contains(&b"lh1:mutex:{a}".to_vec());
    eventually(TIMEOUT, "the replica has the hold", async || holds(b).await).await;
    first.extend(lease).await.unwrap();
    link.fall_silent();
    promote(b).await;
    follow(c, b.addr().port()).await;
    address.switch_to(b);
    run_command(a, &["CLIENT", "KILL", "TYPE", "normal"]).await;
    eventually(TIMEOUT, "the hold expires at the old primary", async || !holds(a).await).await;
    assert_no_majority(two.try_acquire().await);
    assert!(first.is_held());
    first.release().await.unwrap();
}

/// The old primary sleeps through the whole quarantine, and then still believes that it has its replicas.
#[tokio::test]
async fn frozen_primary_wakes_and_lets_nobody_in() {
    let (servers, link) = group(3).await;
    let [a, b, c] = &*servers else { unreachable!() };
    let two = lock_at(a, 3).await;
    hold(&two).await.release().await.unwrap();
    a.freeze();
    link.fall_silent();
    promote(b).await;
    follow(c, b.addr().port()).await;
    let first = hold(&lock_at(b, 3).await).await;
    a.thaw();
    assert_no_majority(two.try_acquire().await);
    assert!(first.is_held());
}

/// Each primary keeps a replica.
#[tokio::test]
async fn half_of_the_servers_is_no_majority() {
    let (servers, _link) = group(4).await;
    let [a, b, _, d] = &*servers else { unreachable!() };
    let first = hold(&lock_at(a, 4).await).await;
    promote(b).await;
    follow(d, b.addr().port()).await;
    let two = lock_at(b, 4).await;
    compete(&first, &two).await;
    let waited = two.acquire_within(2 * LEASE).await.map(Some);
    assert_no_majority(waited);
}

/// The marker of the new primary is old when the majority comes over.
#[tokio::test]
async fn late_majority_begins_another_quarantine() {
    let (servers, _link) = group(3).await;
    let [a, b, c] = &*servers else { unreachable!() };
    let first = hold(&lock_at(a, 3).await).await;
    promote(b).await;
    let two = lock_at(b, 3).await;
    sleep(LEASE + 200 * MS).await;
    assert_no_majority(two.try_acquire().await);
    assert!(first.is_held(), "the old primary still has a majority");
    attach(c, b.addr().port()).await;
    compete(&first, &two).await;
    assert!(hold(&two).await.is_held());
}

/// The majority returns to the old primary while that waits for its replicas.
#[tokio::test]
async fn replica_that_returns_during_the_wait_confirms_no_new_holder() {
    let (servers, _link) = group(3).await;
    let [a, b, c] = &*servers else { unreachable!() };
    let two = lock_at(a, 3).await;
    hold(&two).await.release().await.unwrap();
    promote(b).await;
    follow(c, b.addr().port()).await;
    let first = hold(&lock_at(b, 3).await).await;
    let returning = async {
        let waits = async || info(a, "clients").await.contains("blocked_clients:1");
        eventually(TIMEOUT, "the old primary waits", waits).await;
        attach(c, a.addr().port()).await;
    };
    tokio::join!(compete(&first, &two), returning);
}

/// The forgotten lease is longer than that of the newcomer.
#[tokio::test]
async fn quarantine_covers_the_longest_lease_and_allows_no_longer_one() {
    let server = start();
    let session = builder(&server, 1).connect().await.unwrap();
    let with = |options| Mutex::with_options(&session, "a", options);
    assert_eq!(with(LockOptions::default().lease(LEASE + MS)).unwrap_err().setting(), "lease");
    let first = hold(&with(LockOptions::default().fixed(LEASE)).unwrap()).await;
    assert!(matches!(first.extend(LEASE + MS).await, Err(ExtendError::Config(_))));
    server.flushall().await;
    compete(&first, &with(LockOptions::default().lease(LEASE / 4)).unwrap()).await;
    assert!(hold(&with(LockOptions::default()).unwrap()).await.remaining() <= LEASE);
}

/// The replicas have acknowledged all earlier writes, and the hold lasts longer than is asked for.
#[tokio::test]
async fn renewal_that_writes_nothing_still_needs_the_replicas() {
    let (servers, link) = group(3).await;
    let lock = lock_at(&servers[0], 3).await;
    let guard = hold(&lock).await;
    guard.extend(LEASE).await.unwrap();
    link.fall_silent();
    let extended = guard.extend(LEASE / 10).await;
    assert!(
        matches!(extended, Err(ExtendError::Unknown { .. } | ExtendError::Lost(_))),
        "{extended:?}"
    );
}
