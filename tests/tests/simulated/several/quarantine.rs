//! Multi-locks whose members have to pass the gate of a quarantine (I24).

use std::pin::pin;

use futures_util::FutureExt;
use leasehold_multi_lock::{AcquireError, MultiLock};
use leasehold_mutex::{Mutex, Session};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{Servers, host, with_servers};

/// Opens a session whose first quarantine, of 20 s, has just begun.
async fn session(servers: &Servers, server: usize) -> Session {
    let builder = Session::builder(format!("redis://{}/", host(server))).unwrap();
    let session = builder.named(host(server)).quarantine(1, 20 * SECOND).connect().await.unwrap();
    servers.sessions.borrow_mut().push(session.clone());
    session
}

async fn three_members(servers: &Servers) -> MultiLock {
    let session = session(servers, 0).await;
    MultiLock::all(["a", "b", "c"].map(|name| Mutex::new(&session, name).unwrap()))
}

/// The calls and confirmations of all members share one overtime, in a quarantine and after it.
#[test]
fn confirmations_do_not_add_up() {
    with_servers(1, async |servers| {
        let all = three_members(servers).await;
        let (mut refused, mut granted) = (0, 0);
        for round in 0..300 {
            servers.network.slow_down(1000, round % 10 * 10 * MS);
            let start = Instant::now();
            let acquired = all.acquire_within(50 * MS).await;
            assert!(start.elapsed() <= 302 * MS, "{:?}: {acquired:?}", start.elapsed());
            refused += u32::from(matches!(acquired, Err(AcquireError::Quarantined { .. })));
            granted += u32::from(acquired.is_ok());
        }
        assert!(refused > 0 && granted > 0, "{refused} refused, {granted} granted");
    });
}

#[test]
fn wait_outlasts_an_unanswered_confirmation() {
    with_servers(1, async |servers| {
        let all = three_members(servers).await;
        all.acquire_within(HOUR).await.unwrap().release().await.unwrap();
        all.acquire().await.unwrap().release().await.unwrap(); // this sends the scripts
        let mut acquiring = pin!(all.acquire_within(HOUR));
        assert!(acquiring.as_mut().now_or_never().is_none());
        sleep(100 * MS).await; // The grant has arrived, and nobody has asked for its confirmation yet.
        servers.all[0].silence_process("test", 5 * SECOND);
        acquiring.await.unwrap().release().await.unwrap();
    });
}

/// The first member is confirmed when the wait is over, or long after that because the future was not polled.
#[test]
fn last_member_gets_its_own_answer() {
    with_servers(2, async |servers| {
        let sessions = [session(servers, 0).await, session(servers, 1).await];
        let both = MultiLock::all(sessions.each_ref().map(|it| Mutex::new(it, "a").unwrap()));
        both.acquire_within(HOUR).await.unwrap().release().await.unwrap();
        let polled_after = async |pause| {
            let mut acquiring = pin!(both.acquire_within(100 * MS));
            assert!(acquiring.as_mut().now_or_never().is_none());
            sleep(pause).await;
            acquiring.await
        };
        for pause in [100 * MS, SECOND] {
            polled_after(pause).await.unwrap().release().await.unwrap();
        }
        servers.all[1].silence_process("test", SECOND);
        let unanswered = polled_after(100 * MS).await;
        assert!(matches!(unanswered, Err(AcquireError::Backend { .. })), "{unanswered:?}");
        sleep(5 * SECOND).await;
    });
}
