//! The assumptions of a quorum lock, as its documentation lists them. If one of them is wrong, there can be two holders
//! at the same time, and only the fencing check of the data prevents stale writes.

use std::time::Duration;

use leasehold_multi_lock::{
    LockOptions, LostReason, QuorumGuard, QuorumOptions, QuorumReleaseError,
};
use leasehold_tests::units::{HOUR, SECOND};
use tokio::time::sleep;

use super::{Client, Servers, with_servers};

const LEASE: Duration = Duration::from_secs(30);

fn options() -> QuorumOptions {
    QuorumOptions::default().each(LockOptions::default().lease(LEASE))
}

/// A client that reaches only the first two of three servers, and holds the lock there.
async fn bare_majority(servers: &Servers) -> (Client, QuorumGuard) {
    let client = servers.client("first").await;
    servers.all[2].silence_process("first", HOUR);
    let guard = client.run(client.quorum_lock(options()).acquire()).await.unwrap();
    assert_eq!(guard.nodes_held(), 2);
    (client, guard)
}

/// The server has lost its data, so it grants the lock again.
#[test]
fn server_that_lost_its_data_allows_two_holders() {
    with_servers(3, async |servers| {
        let (_client, first) = bare_majority(servers).await;
        let lock = servers.client("second").await.quorum_lock(options());
        assert!(lock.try_acquire().await.unwrap().is_none());
        servers.all[1].clear();
        let second = lock.acquire().await.expect("two servers are free");
        assert!(first.is_held() && second.is_held());
        assert!(second.fencing_token() > first.fencing_token());
    });
}

#[test]
fn server_returning_after_the_lease_is_safe() {
    with_servers(3, async |servers| {
        let second = servers.client("second").await;
        let (_client, first) = bare_majority(servers).await;
        servers.all[1].restart(LEASE + SECOND);
        servers.all[1].clear();
        let lock = second.quorum_lock(options().retries(1000));
        lock.acquire_within(LEASE / 2).await.expect_err("one server is free");
        assert!(first.is_held());
        assert!(lock.acquire_within(HOUR).await.unwrap().is_held());
        assert_eq!(first.lost().await.reason, LostReason::Unreachable);
    });
}

#[test]
fn one_forgetful_server_of_five_is_safe() {
    with_servers(5, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        let guard = one.quorum_lock(options()).acquire().await.unwrap();
        servers.all[2].clear();
        assert!(two.quorum_lock(options()).try_acquire().await.unwrap().is_none());
        assert!(guard.is_held());
    });
}

/// The holder is frozen just before a write. When it resumes, only the token can stop that write.
#[test]
fn paused_holder_has_an_old_token() {
    with_servers(3, async |servers| {
        let [paused, other] = servers.clients(["paused", "other"]).await;
        let guard = paused.run(paused.quorum_lock(options()).acquire()).await.unwrap();
        paused.process.freeze();
        let lock = other.quorum_lock(options().retries(1000));
        let next = lock.acquire_within(2 * LEASE).await.expect("the lease ends");
        paused.process.thaw();
        assert!(guard.fencing_token() < next.fencing_token(), "the data can refuse it");
        assert!(!guard.is_held(), "the holder can know too");
        let released = paused.run(guard.release()).await;
        assert!(matches!(released, Err(QuorumReleaseError::Lost { .. })), "{released:?}");
        assert!(next.is_held());
    });
}

#[test]
fn forward_clock_steps_allow_two_holders() {
    with_servers(3, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        let first = one.quorum_lock(options()).acquire().await.unwrap();
        let lock = two.quorum_lock(options());
        let set_forward = |at: usize| servers.all[at].set_time(servers.all[at].time() + HOUR);
        set_forward(0);
        assert!(lock.try_acquire().await.unwrap().is_none(), "one of three is no majority");
        set_forward(1);
        let second = lock.acquire().await.expect("the lease has ended at two servers");
        assert!(first.is_held() && second.is_held());
        assert!(second.fencing_token() > first.fencing_token());
    });
}

/// Tokens depend on the clocks of the servers, and each grant may come from another majority. Only within one client do
/// they always grow, because it remembers the largest token that it has seen.
#[test]
fn tokens_may_fall_if_clocks_differ() {
    with_servers(3, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        servers.all[0].set_time(servers.all[0].time() + HOUR);
        let next_token = async |client: &Client| {
            let guard = client.run(client.quorum_lock(options()).acquire()).await.unwrap();
            let token = guard.fencing_token();
            client.run(guard.release()).await.unwrap();
            sleep(SECOND).await;
            token
        };
        let first = next_token(&one).await;
        servers.all[0].silence_process("one", HOUR);
        servers.all[0].silence_process("two", HOUR);
        assert!(next_token(&two).await < first);
        assert!(next_token(&one).await > first);
    });
}
