//! Another program overwrites the key of a held lock with a value of another type, so Redis answers `WRONGTYPE`.

use std::time::Duration;

use leasehold_multi_lock::{MultiLock, QuorumLock};
use leasehold_runtime::{ExtendError, LockOptions, LostReason, Session};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::{MS, SECOND};
use tokio::time::sleep;

use super::{Servers, host, with_servers};

const LEASE: Duration = Duration::from_secs(30);

/// Runs a scenario without a quarantine and with one. It gets a session for each server.
fn with_and_without_quarantine(
    count: usize,
    scenario: impl AsyncFn(&Servers, &[Session]) + Copy + Send + 'static,
) {
    for has_quarantine in [false, true] {
        with_servers(count, async move |servers| {
            for server in 0..count {
                let builder = Session::builder(format!("redis://{}/", host(server))).unwrap();
                let builder = builder.named(host(server));
                let builder = if has_quarantine { builder.quarantine(1, LEASE) } else { builder };
                let session = builder.connect().await.unwrap();
                servers.sessions.borrow_mut().push(session);
            }
            sleep(LEASE + SECOND).await;
            let sessions = servers.sessions.borrow().clone();
            scenario(servers, &sessions).await;
            sleep(SECOND).await;
            servers.all.iter().for_each(|server| server.clear());
        });
    }
}

fn overwrite(servers: &Servers, server: usize, key: &[u8]) {
    let server = &servers.all[server];
    assert!(server.snapshot().keys().any(|known| known.0 == key), "{}", key.escape_ascii());
    server.run(&["SET", std::str::from_utf8(key).unwrap(), "theirs"]);
}

#[track_caller]
fn assert_lost(extended: Result<(), ExtendError>) {
    let is_lost =
        matches!(&extended, Err(ExtendError::Lost(it)) if it.reason == LostReason::NotOwner);
    assert!(is_lost, "{extended:?}");
}

#[test]
fn extension_reports_an_overwritten_lock_as_lost() {
    with_and_without_quarantine(1, async |servers, sessions| {
        for kind in Kind::ALL {
            let lock = kind.lock(&sessions[0], format!("{kind:?}"), LockOptions::default());
            let guard = lock.acquire().await.unwrap();
            overwrite(servers, 0, &lock.keys().holds);
            let extended = guard.extend(LEASE).await;
            assert!(!guard.is_held(), "{kind:?}: {extended:?}");
            assert_lost(extended);
        }
    });
}

#[test]
fn renewal_reports_an_overwritten_lock_as_lost() {
    with_and_without_quarantine(1, async |servers, sessions| {
        for kind in Kind::ALL {
            let lock = kind.lock(&sessions[0], format!("{kind:?}"), LockOptions::default());
            let guard = lock.acquire().await.unwrap();
            overwrite(servers, 0, &lock.keys().holds);
            sleep(LEASE / 3 + 10 * MS).await;
            assert!(!guard.is_held(), "{kind:?}");
            assert_lost(guard.extend(LEASE).await);
        }
    });
}

#[test]
fn overwritten_member_ends_a_multi_lock() {
    with_and_without_quarantine(1, async |servers, sessions| {
        let members = ["a", "b"].map(|name| Kind::Mutex.lock(&sessions[0], name, <_>::default()));
        let guard = MultiLock::all(&members).acquire().await.unwrap();
        overwrite(servers, 0, &members[1].keys().holds);
        let extended = guard.extend(LEASE).await;
        assert!(!guard.is_held(), "{extended:?}");
        assert_lost(extended);
    });
}

#[test]
fn overwritten_majority_ends_a_quorum_lock() {
    with_and_without_quarantine(3, async |servers, sessions| {
        let guard = QuorumLock::new(sessions, "lock").unwrap().acquire().await.unwrap();
        sleep(SECOND).await;
        overwrite(servers, 0, b"lh1:quorum:{lock}");
        guard.extend(LEASE).await.unwrap();
        assert_eq!(guard.nodes_held(), 2);
        overwrite(servers, 1, b"lh1:quorum:{lock}");
        let extended = guard.extend(LEASE).await;
        assert!(!guard.is_held(), "{extended:?}");
        assert_lost(extended);
    });
}
