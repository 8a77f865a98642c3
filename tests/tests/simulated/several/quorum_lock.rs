//! Quorum locks: a majority of several independent servers grants them.

use std::pin::{Pin, pin};
use std::time::Duration;

use leasehold_multi_lock::{
    AcquireError, BackendErrorKind, LostReason, NodeRelease, QuorumGuard, QuorumLock,
    QuorumOptions, QuorumReleaseError,
};
use leasehold_mutex::{LockOptions, Session};
use leasehold_testing::Bytes;
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::join;
use tokio::time::{Instant, sleep};

use super::{dropped_at, with_servers};
use crate::client::block_for;

/// The default lease.
const LEASE: Duration = Duration::from_secs(30);

fn plain() -> QuorumOptions {
    QuorumOptions::default()
}

fn key() -> Bytes {
    Bytes(b"lh1:quorum:{lock}".to_vec())
}

#[test]
fn lock_is_held_at_every_server() {
    with_servers(5, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        let (ours, theirs) = (one.quorum_lock(plain()), two.quorum_lock(plain()));
        ours.acquire().await.unwrap().release().await.unwrap(); // this sends the scripts
        let before = servers.commands();
        let guard = ours.acquire().await.unwrap();
        assert_eq!(servers.commands() - before, 5, "one round trip to each");
        assert_eq!((guard.nodes_held(), servers.keys().len()), (5, 5));
        assert!(guard.is_held() && guard.remaining() > LEASE * 9 / 10);
        assert!(theirs.try_acquire().await.unwrap().is_none());

        sleep(HOUR / 10 + 5 * SECOND).await; // between two tests of the inboxes
        assert!(guard.is_held(), "the lock is renewed");
        let (token, before) = (guard.fencing_token(), servers.commands());
        let released = guard.release().await.unwrap();
        assert_eq!((released.released(), servers.commands() - before), (5, 5));
        assert!(theirs.acquire().await.unwrap().fencing_token() > token);
    });
}

#[test]
fn invalid_servers_are_refused() {
    with_servers(3, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        let new = |sessions: &[&Session], options| {
            let sessions: Vec<_> = sessions.iter().map(|session| (*session).clone()).collect();
            QuorumLock::with_options(&sessions, "lock", options)
        };
        let [a, b, c] = [0, 1, 2].map(|at| &one.sessions[at]);
        for few in [&[][..], &[a], &[a, b], &[a, b, c, &two.sessions[0]]] {
            let refused = new(few, plain());
            assert!(refused.is_err_and(|error| error.setting() == "servers"));
        }
        let twice = new(&[a, b, a], plain());
        assert!(twice.is_err_and(|error| error.to_string().contains("sessions 0 and 2")));
        let brief = plain().each(LockOptions::default().lease(499 * MS));
        assert!(new(&[a, b, c], brief.clone()).is_ok(), "a default gives way");
        let slow = new(&[a, b, c], brief.node_timeout(50 * MS));
        assert!(
            slow.is_err_and(|error| error.setting() == "node_timeout"),
            "more than a tenth of the lease"
        );

        let other_session = new(&[a, b, &two.sessions[1]], plain()).unwrap();
        for _ in 0..2 {
            let Err(AcquireError::Config(error)) = other_session.acquire().await else {
                panic!("two sessions use the same server")
            };
            assert!(error.to_string().contains("sessions 1 and 2"), "{error}");
        }
    });
}

#[test]
fn one_dead_server_is_reported_without_delay() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        let lock = client.quorum_lock(plain());
        let guard = lock.acquire().await.unwrap();
        servers.all[1].restart(HOUR);
        servers.all[1].clear();
        let released = guard.release().await.expect("a majority confirms the release");
        assert_eq!(released.released(), 2);
        assert!(matches!(released.nodes()[1], NodeRelease::Unknown(_)), "{released:?}");
        assert_eq!(servers.keys(), [""; 0]);

        let guard = lock.acquire().await.expect("two of three are enough");
        assert_eq!(guard.nodes_held(), 2);
        let released = guard.release().await.unwrap();
        assert!(matches!(released.nodes()[1], NodeRelease::NotHeld), "{released:?}");
    });
}

/// The first call waits until the node timeout of 50 ms is over. Later calls do not wait for the silent server.
#[test]
fn silent_server_does_not_delay_the_lock() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        let lock = client.quorum_lock(plain());
        let guard = client.run(lock.acquire()).await.unwrap();
        servers.all[0].silence_process("one", 5 * SECOND);
        let start = Instant::now();
        let released = client.run(guard.release()).await.expect("a majority confirms it");
        assert!(matches!(released.nodes()[0], NodeRelease::Unknown(_)), "{released:?}");
        assert!(start.elapsed() <= 52 * MS, "{:?}", start.elapsed());
        for longest in [60, 10, 10, 10] {
            let start = Instant::now();
            let guard = client.run(lock.acquire()).await.expect("two of three answer");
            assert!(start.elapsed() <= longest * MS, "{:?}", start.elapsed());
            client.run(guard.release()).await.unwrap();
        }
        sleep(5 * SECOND).await;
    });
}

/// If the servers were asked one after the other, this would take ten slow packets instead of two.
#[test]
fn all_servers_are_asked_at_once() {
    with_servers(5, async |servers| {
        let client = servers.client("one").await;
        let lock = client.quorum_lock(plain().node_timeout(SECOND));
        lock.acquire().await.unwrap().release().await.unwrap();
        servers.network.slow_down(1000, 400 * MS);
        let start = Instant::now();
        let guard = lock.acquire().await.unwrap();
        assert_eq!(guard.nodes_held(), 5);
        assert!(start.elapsed() < 800 * MS, "{:?}", start.elapsed());
    });
}

#[test]
fn minority_acquires_nothing_and_recovers() {
    with_servers(5, async |servers| {
        let [cut_off, other] = servers.clients(["cut off", "other"]).await;
        let lock = cut_off.quorum_lock(plain().retries(0));
        cut_off.run(lock.acquire()).await.unwrap().release().await.unwrap();
        for server in &servers.all[..3] {
            server.silence_process("cut off", 20 * SECOND);
        }
        for _ in 0..3 {
            let start = Instant::now();
            let Err(AcquireError::Backend { source: error, .. }) =
                cut_off.run(lock.acquire()).await
            else {
                panic!("the client reaches only two of five servers")
            };
            assert_eq!(error.kind(), BackendErrorKind::Unreachable);
            assert!(start.elapsed() <= 60 * MS, "{:?}", start.elapsed());
        }
        sleep(100 * MS).await;
        assert_eq!(servers.keys(), [""; 0]);
        other.quorum_lock(plain()).acquire().await.unwrap().release().await.unwrap();

        sleep(20 * SECOND).await;
        assert!(cut_off.run(lock.acquire()).await.unwrap().is_held());
    });
}

/// I9: the call is dropped at every possible moment. Then every server grants the lock, but all replies are lost.
#[test]
fn dropped_or_unanswered_acquire_leaves_nothing() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        let lock = client.quorum_lock(plain().retries(0));
        client.run(lock.acquire()).await.unwrap().release().await.unwrap();
        for moment in 0.. {
            let acquired = client.run(dropped_at(moment, lock.acquire())).await;
            let is_over = acquired.is_some();
            drop(acquired);
            servers.assert_clean().await;
            if is_over {
                assert!(moment > 2, "it was never dropped in the middle");
                break;
            }
        }
        let lock = client.quorum_lock(plain().node_timeout(SECOND).retries(0));
        let lose_reply = async |at| {
            let server = servers.has_run(at, "lh1:quorum:{lock}", true).await;
            server.silence_process("one", 5 * SECOND);
        };
        let unanswered = client.run(lock.acquire());
        let (refused, ..) = join!(unanswered, lose_reply(0), lose_reply(1), lose_reply(2));
        assert!(matches!(refused, Err(AcquireError::Backend { .. })), "{refused:?}");
        sleep(5 * SECOND).await;
    });
}

/// A guard whose lease has nearly ended would be useless, so the call fails instead.
#[test]
fn grant_that_expires_too_soon_is_released() {
    with_servers(3, async |_| {
        let mut sessions = Vec::new();
        for number in 0..3 {
            // The clock drift setting subtracts half of the lease and 13 s. Only 2 s of 30 are left, less than a tenth.
            let builder = Session::builder(format!("redis://server-{number}/")).unwrap();
            let builder = builder.clock_drift(500_000, 13 * SECOND);
            sessions.push(builder.connect().await.unwrap());
        }
        let lock = QuorumLock::with_options(&sessions, "lock", plain()).unwrap();
        let refused = lock.acquire().await;
        assert!(matches!(refused, Err(AcquireError::ValidityTooShort { .. })), "{refused:?}");
    });
}

#[test]
fn server_rejoins_after_losing_its_hold() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        servers.all[2].restart(5 * SECOND);
        let guard = client.quorum_lock(plain()).acquire().await.unwrap();
        assert_eq!(guard.nodes_held(), 2);
        sleep(20 * SECOND).await;
        assert_eq!(guard.nodes_held(), 3, "the third server has joined");
        for server in &servers.all {
            server.remove(&key());
            sleep(LEASE).await;
            assert_eq!((guard.nodes_held(), servers.keys().len()), (3, 3));
        }
        assert_eq!(guard.release().await.unwrap().released(), 3);
    });
}

/// A server that joins late would hold the lock beyond the end of the lease.
#[test]
fn late_server_does_not_extend_a_fixed_lease() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        servers.all[0].restart(SECOND);
        let start = Instant::now();
        let guard = client
            .quorum_lock(plain().each(LockOptions::default().fixed(8 * SECOND)))
            .acquire()
            .await
            .unwrap();
        sleep(6 * SECOND).await;
        assert_eq!(guard.nodes_held(), 2);
        assert_eq!(guard.lost().await.reason, LostReason::Expired);
        assert!(start.elapsed() < 8 * SECOND);
    });
}

#[test]
fn loss_of_the_majority_is_final() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        let guard = client.quorum_lock(plain()).acquire().await.unwrap();
        servers.all[..2].iter().for_each(|server| server.remove(&key()));
        assert_eq!(guard.lost().await.reason, LostReason::Expired);
        assert!(!guard.is_held() && guard.remaining().is_zero());
        servers.assert_clean().await;
        sleep(LEASE).await;
        assert!(!guard.is_held() && servers.keys().is_empty(), "no server grants it again");
        let Err(QuorumReleaseError::Lost { lost, nodes }) = guard.release().await else {
            panic!("it was lost")
        };
        assert_eq!((lost.reason, nodes.len()), (LostReason::Expired, 3));
    });
}

#[test]
fn disconnected_holder_notices_the_loss_first() {
    with_servers(3, async |servers| {
        let [cut_off, other] = servers.clients(["cut off", "other"]).await;
        let guard = cut_off.run(cut_off.quorum_lock(plain()).acquire()).await.unwrap();
        for server in &servers.all {
            server.silence_process("cut off", HOUR);
        }
        let next = other.quorum_lock(plain().retries(1000)).acquire_within(HOUR).await.unwrap();
        assert!(next.is_held() && !guard.is_held());
        assert_eq!(guard.lost().await.reason, LostReason::Unreachable);
    });
}

#[test]
fn extension_needs_a_majority() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        let lock = client.quorum_lock(plain().each(LockOptions::default().fixed(10 * SECOND)));
        let guard = client.run(lock.acquire()).await.unwrap();
        servers.all[0].silence_process("one", 5 * SECOND);
        client.run(guard.extend(60 * SECOND)).await.expect("two of three");
        assert!(guard.remaining() > 58 * SECOND);
        servers.all[1].silence_process("one", 5 * SECOND);
        client.run(guard.extend(120 * SECOND)).await.expect_err("one of three");
        sleep(5 * SECOND).await;
        client.run(guard.release()).await.unwrap();
    });
}

/// I20
#[test]
fn shutdown_of_a_majority_of_sessions_releases() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        let lock = client.quorum_lock(plain());
        let guard = lock.acquire().await.unwrap();
        client.sessions[0].shutdown(SECOND).await.unwrap();
        assert!(guard.is_held(), "two of three sessions are left");
        client.sessions[1].shutdown(SECOND).await.unwrap();
        assert_eq!(guard.lost().await.reason, LostReason::Shutdown);
        let refused = lock.acquire().await;
        assert!(matches!(refused, Err(AcquireError::Closed { .. })), "{refused:?}");
    });
}

#[test]
fn loss_in_the_last_step_fails_the_work() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        let guard = client.quorum_lock(plain()).acquire().await.unwrap();
        assert!(guard.while_held(async { block_for(SECOND) }).await.is_ok());
        assert!(guard.while_held(async { block_for(HOUR) }).await.is_err());
    });
}

#[test]
fn wait_uses_all_of_its_time() {
    with_servers(3, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        let guard = one.quorum_lock(plain()).acquire().await.unwrap();
        let waited = async |acquiring: Pin<&mut dyn Future<Output = _>>| {
            let start = Instant::now();
            let acquired: Result<QuorumGuard, _> = acquiring.await;
            assert!(matches!(acquired, Err(AcquireError::TimedOut { .. })), "{acquired:?}");
            start.elapsed()
        };
        let (lock, limited) = (two.quorum_lock(plain()), two.quorum_lock(plain().retries(5)));
        let whole = waited(pin!(lock.acquire_within(60 * SECOND))).await;
        assert!((60_000 * MS..60_050 * MS).contains(&whole), "{whole:?}");
        assert!(waited(pin!(lock.acquire())).await < 3 * SECOND, "five retries by default");
        assert!(waited(pin!(limited.acquire_within(60 * SECOND))).await < 3 * SECOND);

        let release = async {
            sleep(59_990 * MS).await;
            guard.release().await.unwrap();
        };
        join!(lock.acquire_within(60 * SECOND), release).0.unwrap().release().await.unwrap();
    });
}

#[test]
fn shutdown_of_a_majority_ends_a_wait() {
    with_servers(3, async |servers| {
        let [one, two] = servers.clients(["one", "two"]).await;
        let guard = one.quorum_lock(plain()).acquire().await.unwrap();
        let lock = two.quorum_lock(plain());
        let acquire = async { (lock.acquire_within(HOUR).await, Instant::now()) };
        let shut_down = async {
            for session in &two.sessions[..2] {
                sleep(10 * SECOND).await;
                session.shutdown(SECOND).await.unwrap();
            }
            Instant::now()
        };
        let ((acquired, ended), closed) = join!(acquire, shut_down);
        assert!(matches!(acquired, Err(AcquireError::Closed { .. })), "{acquired:?}");
        assert!(ended.max(closed) - ended.min(closed) <= 10 * MS);
        guard.release().await.unwrap();
    });
}

/// A new lock first asks each server whether it is one of its own, and that command finds the connection closed.
#[test]
fn first_try_outlasts_closed_idle_connections() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        for server in &servers.all {
            let connections = server.connections().into_iter();
            connections.filter(|id| !server.is_subscribed(*id)).for_each(|id| server.cut(id));
        }
        sleep(SECOND).await;
        let guard = client.quorum_lock(plain()).try_acquire().await.unwrap().expect("it is free");
        assert_eq!(guard.nodes_held(), 3);
    });
}

#[test]
fn late_server_does_not_restart_hold_at_least() {
    with_servers(3, async |servers| {
        let client = servers.client("one").await;
        let options = LockOptions::default().lease(6 * SECOND).hold_at_least(60 * SECOND);
        let guard = client.quorum_lock(plain().each(options)).acquire().await.unwrap();
        sleep(30 * SECOND).await;
        servers.all[0].remove(&key());
        sleep(29 * SECOND).await;
        assert_eq!(guard.release().await.unwrap().released(), 3);
        assert_eq!(servers.keys().len(), 3);
        sleep(2 * SECOND).await;
        assert_eq!(servers.keys().len(), 0);
    });
}
