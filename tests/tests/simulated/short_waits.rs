//! Tries in an outage, and connections that have been quiet for long.

use std::time::Duration;

use futures_util::FutureExt;
use leasehold_latch::Latch;
use leasehold_multi_lock::MultiLock;
use leasehold_mutex::{AcquireError, BackendErrorKind, Event, LockOptions, Mutex};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use crate::client::{play, silence_inbox, spawn};

/// Returns how long a try takes to fail.
async fn failed_try(client: &Client) -> Duration {
    let (start, tried) = (Instant::now(), client.lock().try_acquire().await);
    assert!(matches!(tried, Err(AcquireError::Backend { .. })), "{tried:?}");
    start.elapsed()
}

async fn assert_try_works(client: &Client) {
    let lock = client.lock_with("free", Default::default());
    lock.try_acquire().await.unwrap().unwrap().release().await;
}

/// The open connections of the client die without a word. New ones work.
fn forget_connections(rig: &Rig, client: &Client) {
    rig.connections(client).into_iter().for_each(|id| rig.simulation().1.silence(id, 24 * HOUR));
}

#[test]
fn only_the_first_try_of_an_outage_waits() {
    simulated(Kind::ALL, async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        for line in [None, Some("-LOADING later"), Some("-CLUSTERDOWN later")] {
            match line {
                Some(_) => server.answer_scripts(line),
                None => rig.stop(),
            }
            assert!(failed_try(&client).await > SECOND, "it would outlast a brief fault");
            for _ in 0..10 {
                assert_eq!(failed_try(&client).await, Duration::ZERO, "{line:?}");
                sleep(SECOND).await;
            }
            server.answer_scripts(None);
            rig.start_again();
            sleep(300 * MS).await;
            assert_try_works(&client).await;
        }
    });
}

#[test]
fn idle_sessions_learn_of_an_outage() {
    play(Kind::Mutex, async |rig| {
        let open = rig.client().await;
        let careful = rig.client_with(|builder| builder.quarantine(1, SECOND)).await;
        rig.stop();
        let lazy = rig.lazy_client(|builder| builder).await;
        sleep(2 * SECOND).await;
        for client in [&open, &careful, &lazy] {
            let start = Instant::now();
            let locks = ["a", "b"].map(|name| Mutex::new(client.session(), name).unwrap());
            assert!(client.run(MultiLock::all(&locks).try_acquire()).await.is_err());
            assert!(client.run(locks[0].passing().try_acquire()).await.is_err());
            let tried = client.lock().try_acquire().await;
            let Err(AcquireError::Backend { source, .. }) = tried else { panic!("{tried:?}") };
            assert_eq!(source.kind(), BackendErrorKind::Unreachable);
            assert_eq!(start.elapsed(), Duration::ZERO);
        }
        rig.start_again();
        sleep(SECOND).await;
        assert_try_works(&open).await;
        assert_try_works(&lazy).await;
        sleep(SECOND).await;
        assert_try_works(&careful).await;
        rig.lose_data().await;
    });
}

/// The connections that were opened during the outage never recover, and each may take 5 s to time out.
#[test]
fn tries_work_within_a_second_after_a_silence() {
    play(Kind::Mutex, async |rig| {
        for phase in 0..8 {
            let client = rig.client().await;
            rig.silence(&client, MINUTE);
            while !failed_try(&client).await.is_zero() {}
            sleep(phase * 700 * MS).await;
            let lost = rig.connections(&client);
            rig.simulation().1.heal();
            lost.into_iter().for_each(|id| rig.simulation().1.silence(id, MINUTE));
            sleep(SECOND).await;
            assert_try_works(&client).await;
            sleep(2 * MINUTE).await;
        }
    });
}

#[test]
fn waits_releases_and_renewals_keep_trying() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let [kept, released] = ["a", "b"].map(|name| client.lock_with(name, Default::default()));
        let (kept, released) = (kept.acquire().await, released.acquire().await);
        rig.simulation().1.restart(15 * SECOND);
        // These fill the lock's local queue, in which a try must not wait.
        let wait = |lock: leasehold_tests::scenarios::Lock| async move {
            lock.acquire_within(MINUTE).await.unwrap().release().await;
        };
        let waiters: Vec<_> = (0..300).map(|_| spawn(&client, wait(client.lock()))).collect();
        sleep(14 * SECOND + 800 * MS).await;
        assert_eq!(failed_try(&client).await, Duration::ZERO);
        released.release().await;
        for waiter in waiters {
            waiter.await.unwrap();
        }
        sleep(MINUTE).await;
        kept.release().await;
    });
}

/// The calls of the user time out, while the server answers those of the session's thread.
#[test]
fn backlog_makes_no_try_fail_early() {
    play(Kind::Mutex, async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        let background = crate::client::background_connection(rig, &client);
        let is_users = |id: &_| *id != background && !server.is_subscribed(*id);
        let tries = async {
            for _ in 0..5 {
                assert!(failed_try(&client).await >= 2 * SECOND);
            }
        };
        let jam = async {
            loop {
                let connections = rig.connections(&client).into_iter().filter(is_users);
                connections.for_each(|id| server.silence(id, MINUTE));
                sleep(MS).await;
            }
        };
        tokio::select! {
            biased;
            () = jam => {}
            () = tries => {}
        }
        sleep(SECOND).await; // The jam has caught the greeting of a new connection.
        assert_try_works(&client).await;
        sleep(3 * MINUTE).await;
    });
}

/// Renewals are answered all the time. Of 300 waiters, most never send a call of their own.
#[test]
fn waiters_report_a_refused_connection_beside_renewals() {
    play(Kind::Mutex, async |rig| {
        for count in [1, 300] {
            let client = rig.client().await;
            let server = rig.simulation().1;
            let background = crate::client::background_connection(rig, &client);
            let renewed = client.lock_with("renewed", LockOptions::default().lease(300 * MS));
            let hold = renewed.acquire().await;
            server.refuse_connections(MINUTE);
            let is_users = |id: &_| *id != background && !server.is_subscribed(*id);
            rig.connections(&client).into_iter().filter(is_users).for_each(|id| server.cut(id));
            let mutex = Mutex::new(client.session(), "free").unwrap();
            let waiters: Vec<_> =
                (0..count).map(|_| spawn(&client, mutex.acquire_within(3 * SECOND))).collect();
            for waiter in waiters {
                let error = waiter.await.unwrap().unwrap_err();
                assert!(error.to_string().contains("refused"), "one of {count}: {error}");
            }
            server.heal();
            hold.release().await;
            sleep(MINUTE).await;
        }
    });
}

#[test]
fn short_wait_leaves_a_dead_idle_connection() {
    simulated(Kind::ALL, async |rig| {
        for wait in [200 * MS, SECOND] {
            let client = rig.client().await;
            assert_try_works(&client).await;
            sleep(3 * SECOND).await;
            forget_connections(rig, &client);
            let acquire = async |name| {
                let lock = client.lock_with(name, Default::default());
                lock.acquire_within(wait).await.unwrap().release().await;
            };
            tokio::join!(acquire("a"), acquire("b"), acquire("c"));
            rig.simulation().1.heal(); // The first copies arrive, and must not take the locks.
            sleep(SECOND).await;
        }
    });
}

#[test]
fn connection_becomes_idle_after_a_cancelled_call() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        assert_try_works(&client).await;
        let mutex = Mutex::new(client.session(), "a").unwrap();
        assert!(client.run(async { mutex.acquire().now_or_never() }).await.is_none());
        sleep(3 * SECOND).await;
        forget_connections(rig, &client);
        client.lock().acquire_within(SECOND).await.unwrap().release().await;
        rig.simulation().1.heal();
        sleep(SECOND).await;
    });
}

/// Lets the client's connections become idle, and gives them a round trip of 400 ms.
async fn idle_and_slow_down(rig: &Rig, client: &Client) {
    assert_try_works(client).await;
    sleep(3 * SECOND).await;
    rig.connections(client).into_iter().for_each(|id| rig.simulation().1.delay(id, 200 * MS));
}

#[test]
fn slow_reply_on_an_idle_connection_counts() {
    simulated(Kind::ALL, async |rig| {
        let client = rig.client().await;
        idle_and_slow_down(rig, &client).await;
        rig.simulation().1.refuse_connections(SECOND);
        let start = Instant::now();
        let hold = client.lock().acquire_within(SECOND).await.unwrap();
        assert!(start.elapsed() < 410 * MS, "{:?}", start.elapsed());
        rig.simulation().1.heal();
        hold.release().await;
    });
}

/// I2: the second copy is 250 ms younger.
#[test]
fn lease_counts_from_the_slow_copy() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let mutex = Mutex::new(client.session(), "a").unwrap();
        let guard = client.run(mutex.acquire()).await.unwrap();
        let usual = guard.remaining();
        client.run(guard.release()).await.unwrap();
        idle_and_slow_down(rig, &client).await;
        rig.simulation().1.refuse_connections(SECOND);
        let guard = client.run(mutex.acquire_within(SECOND)).await.unwrap();
        assert!(guard.remaining() < usual - 390 * MS, "{:?} of {usual:?}", guard.remaining());
        rig.simulation().1.heal();
        client.run(guard.release()).await.unwrap();
    });
}

#[test]
fn confirmation_leaves_a_dead_idle_connection() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client_with(|builder| builder.quarantine(1, 15 * SECOND)).await;
        sleep(18 * SECOND).await; // The marker is read every 5 s.
        forget_connections(rig, &client);
        client.lock().acquire_within(SECOND).await.unwrap().release().await;
        rig.simulation().1.heal();
        sleep(SECOND).await;
        rig.lose_data().await;
    });
}

#[test]
fn latch_wait_leaves_a_dead_idle_connection() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let latch = Latch::new(client.session(), "a").unwrap();
        client.run(latch.arm(1)).await.unwrap();
        client.run(latch.count_down()).await.unwrap();
        sleep(3 * SECOND).await;
        forget_connections(rig, &client);
        client.run(latch.wait_within(SECOND)).await.unwrap();
        rig.simulation().1.heal();
        sleep(2 * HOUR).await;
    });
}

/// I7: a second copy would find the lock released.
#[test]
fn release_waits_for_a_slow_idle_connection() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let hold = client.lock().acquire().await;
        sleep(3 * SECOND).await;
        rig.silence(&client, 1500 * MS);
        hold.release().await;
    });
}

/// The runtime is blocked most of the time, and the server has to be sent the script first.
#[test]
fn starved_runtime_keeps_its_idle_connection() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        sleep(3 * SECOND).await;
        let connections = rig.connections(&client);
        let starve = async {
            loop {
                sleep(MS).await;
                tokio::time::advance(300 * MS).await;
            }
        };
        let lock = client.lock();
        let hold = tokio::select! {
            biased;
            hold = lock.acquire() => hold,
            () = starve => unreachable!(),
        };
        assert_eq!(rig.connections(&client), connections);
        hold.release().await;
    });
}

#[test]
fn try_outlasts_a_stall_after_an_idle_time() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        sleep(3 * SECOND).await;
        rig.silence(&client, 3 * SECOND);
        assert_try_works(&client).await;
    });
}

#[test]
fn quiet_inbox_gets_a_message_every_15_seconds() {
    play(Kind::Mutex, async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        let connections = rig.connections(&client);
        sleep(SECOND).await;
        for _ in 0..10 {
            let commands = server.commands();
            sleep(15 * SECOND).await;
            assert_eq!(server.commands() - commands, 3, "the message, a greeting and INFO");
        }
        assert_eq!((rig.connections(&client), client.reported(|_| true)), (connections, 0));

        silence_inbox(rig, &client, HOUR);
        sleep(20 * SECOND).await;
        assert_eq!(client.reported(|it| *it == Event::InboxUp), 1, "a dead one is replaced");
        server.heal();
    });
}
