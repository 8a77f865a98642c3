//! `connect_lazy`: a session that is in use before it has connected.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex as Lock};
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_leader::{Job, Role, Schedule};
use leasehold_mutex::{AcquireError, BackendErrorKind, ConnectError, Event, Mutex, Session};
use leasehold_runtime::engine::acquire_or_bypass_after;
use leasehold_runtime::{LockOptions, Owner};
use leasehold_semaphore::Semaphore;
use leasehold_tests::ClosedPort;
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use crate::client::{HAND_OVER, play, spawn};

async fn lazy(rig: &Rig) -> Client {
    rig.lazy_client(|builder| builder).await
}

fn kind_of<T: std::fmt::Debug>(result: Result<T, AcquireError>) -> BackendErrorKind {
    let Err(AcquireError::Backend { source, .. }) = result else { panic!("{result:?}") };
    source.kind()
}

fn failures(client: &Client, of: BackendErrorKind) -> usize {
    client.reported(|event| matches!(event, Event::NotConnected { kind, .. } if *kind == of))
}

fn connections(client: &Client) -> usize {
    client.reported(|event| *event == Event::Connected)
}

#[test]
fn only_mistakes_in_the_options_fail_at_once() {
    let closed = ClosedPort::reserve();
    let builder = || Session::builder(closed.url()).unwrap();
    assert!(matches!(builder().prefix("{").connect_lazy(), Err(ConnectError::Config(_))));
    assert!(builder().connect_lazy().is_ok(), "it needs neither a server nor a runtime");
}

#[test]
fn first_try_waits_for_a_healthy_server() {
    simulated(Kind::ALL, async |rig| {
        let (client, start) = (lazy(rig).await, Instant::now());
        client.lock().try_acquire().await.unwrap().unwrap().release().await;
        assert!(start.elapsed() < 50 * MS, "{:?}", start.elapsed());
        assert_eq!((client.reported(|_| true), connections(&client)), (1, 1));
        assert_eq!(rig.connections(&client).len(), 3);
    });
}

/// Some jobs are submitted before the session is open, some while it opens, and some afterwards.
#[test]
fn jobs_of_one_task_keep_their_order() {
    simulated(&[Kind::FairLock], async |rig| {
        let client = lazy(rig).await;
        let lock = client.lock();
        let began = AtomicU32::new(0);
        let ran = AtomicU32::new(0);
        let job = async |delay: u32| {
            if delay > 0 {
                sleep(delay * MS).await;
            }
            let number = began.fetch_add(1, Ordering::Relaxed);
            let hold = lock.acquire().await;
            assert_eq!(ran.fetch_add(1, Ordering::Relaxed), number);
            hold.release().await;
        };
        join_all((0..230_u32).map(|it| job(it.saturating_sub(200)))).await;
    });
}

#[test]
fn waiter_acquires_when_the_server_arrives() {
    simulated(Kind::ALL, async |rig| {
        rig.stop();
        let client = lazy(rig).await;
        let lock = client.lock();
        assert_eq!(kind_of(lock.try_acquire().await), BackendErrorKind::Unreachable);
        let start = Instant::now();
        assert_eq!(kind_of(lock.acquire_within(SECOND).await), BackendErrorKind::Unreachable);
        assert!(start.elapsed() >= SECOND);
        let waiter = spawn(&client, async move { lock.acquire_within(HOUR).await });
        sleep(MINUTE).await;
        rig.start_again();
        let start = Instant::now();
        waiter.await.unwrap().unwrap().release().await;
        assert!(start.elapsed() < 600 * MS, "{:?}", start.elapsed());
        assert_eq!(failures(&client, BackendErrorKind::Unreachable), 1);
        assert_eq!((client.reported(|_| true), connections(&client)), (2, 1));
    });
}

/// The scripts of a lock would run: only the check for the inbox fails.
#[test]
fn refusal_fails_calls_until_its_cause_is_gone() {
    simulated(Kind::ALL, async |rig| {
        rig.simulation().1.forbid(Some("subscribe"));
        let (client, start) = (lazy(rig).await, Instant::now());
        let error = client.lock().acquire_within(HOUR).await.unwrap_err();
        assert!(error.to_string().contains("subscribe"), "{error}");
        assert!(start.elapsed() < 50 * MS);
        sleep(MINUTE).await;
        assert_eq!(kind_of(client.lock().try_acquire().await), BackendErrorKind::NoPermission);
        assert!(client.run(client.session().preflight()).await.is_err());
        assert_eq!(failures(&client, BackendErrorKind::NoPermission), 1);
        assert!(rig.simulation().1.snapshot().is_empty());

        rig.simulation().1.forbid(None);
        sleep(600 * MS).await;
        client.lock().try_acquire().await.unwrap().unwrap().release().await;
    });
}

#[test]
fn fail_open_bypasses_an_outage_but_no_refusal() {
    play(Kind::AllPermits, async |rig| {
        rig.stop();
        let client = lazy(rig).await;
        let options = LockOptions::default().max_wait(200 * MS);
        let permit = Semaphore::with_options(client.session(), "a", 1, options).unwrap();
        let permit = permit.many(1).unwrap();
        let request = async || client.run(acquire_or_bypass_after(&permit, Duration::ZERO)).await;
        assert!(request().await.unwrap().is_none());
        sleep(MINUTE).await;
        let start = Instant::now();
        assert!(request().await.unwrap().is_none() && start.elapsed().is_zero());

        rig.simulation().1.forbid(Some("subscribe"));
        rig.start_again();
        while failures(&client, BackendErrorKind::NoPermission) == 0 {
            sleep(MS).await;
        }
        for _ in 0..100 {
            assert_eq!(kind_of(request().await), BackendErrorKind::NoPermission);
            sleep(100 * MS).await;
        }
        rig.simulation().1.forbid(None);
        sleep(600 * MS).await;
        assert!(request().await.unwrap().is_some());
    });
}

#[test]
fn quarantine_is_checked_and_begins_with_the_connection() {
    play(Kind::Mutex, async |rig| {
        rig.simulation().1.forbid(Some("info"));
        let client = rig.lazy_client(|builder| builder.quarantine(1, 5 * SECOND)).await;
        let mutex = Mutex::new(client.session(), "a").unwrap();
        let error = client.run(mutex.acquire()).await.unwrap_err();
        assert!(error.to_string().contains("quarantine needs INFO"), "{error}");
        assert!(client.run(mutex.adopt(&Owner::default())).await.is_err());
        assert!(rig.simulation().1.snapshot().is_empty());

        rig.simulation().1.forbid(None);
        let start = Instant::now();
        sleep(3 * SECOND).await;
        drop(client.run(mutex.acquire_within(HOUR)).await.unwrap());
        assert!((5 * SECOND..6 * SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
        rig.lose_data().await;
    });
}

/// The refused session reads the marker far more often than the other one.
#[test]
fn refused_numbers_lock_nobody_out_after_a_loss() {
    play(Kind::Mutex, async |rig| {
        let right = rig.client_with(|builder| builder.quarantine(1, 15 * SECOND)).await;
        let wrong = rig.lazy_client(|builder| builder.quarantine(1, SECOND)).await;
        for restarts in [false, true, true] {
            sleep(SECOND).await;
            rig.lose_data().await;
            sleep(SECOND).await;
            if restarts {
                rig.stop();
                sleep(MINUTE).await;
                rig.start_again();
            }
            sleep(30 * SECOND).await;
            right.lock().acquire().await.release().await;
            assert_eq!(kind_of(wrong.lock().try_acquire().await), BackendErrorKind::Unsupported);
        }
        rig.lose_data().await;
    });
}

#[test]
fn refused_numbers_apply_once_the_others_are_gone() {
    play(Kind::Mutex, async |rig| {
        let old = rig.client_with(|builder| builder.quarantine(1, 15 * SECOND)).await;
        let first = rig.lazy_client(|builder| builder.quarantine(1, MINUTE)).await;
        let second = rig.lazy_client(|builder| builder.quarantine(1, MINUTE)).await;
        sleep(SECOND).await;
        old.run(old.session().shutdown(SECOND)).await.unwrap();
        rig.lose_data().await;
        sleep(14 * SECOND).await;
        assert_eq!([&first, &second].map(connections), [0, 0]);
        sleep(3 * SECOND).await;
        assert_eq!([&first, &second].map(connections), [1, 1]);
        rig.lose_data().await;
    });
}

#[test]
fn role_and_job_outlast_an_outage_and_a_refusal() {
    play(Kind::Mutex, async |rig| {
        rig.stop();
        let (client, runs) = (lazy(rig).await, Arc::new(AtomicU32::new(0)));
        let errors = Arc::new(Lock::new(Vec::new()));
        let report = |name: &'static str| {
            let errors = errors.clone();
            move |error: &(dyn std::error::Error + 'static)| {
                errors.lock().unwrap().push((name, error.to_string()));
            }
        };
        let role = Role::new(client.session(), "role").unwrap().on_error(report("role"));
        let leading = spawn(&client, async move { role.run(async |_| Instant::now()).await });
        let job = Job::new(client.session(), "job", Schedule::every(MINUTE)).unwrap();
        let (job, counted) = (job.on_error(report("job")), runs.clone());
        let work = move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            std::future::ready(())
        };
        let working = spawn(&client, async move { job.run(work).await });
        sleep(MINUTE).await;
        rig.simulation().1.forbid(Some("subscribe"));
        rig.start_again();
        sleep(2 * MINUTE).await;
        for name in ["role", "job"] {
            let errors = errors.lock().unwrap();
            assert!(errors.iter().any(|it| it.0 == name && it.1.contains("NOPERM")), "{errors:?}");
        }
        assert!(!leading.is_finished() && runs.load(Ordering::Relaxed) == 0);

        rig.simulation().1.forbid(None);
        let start = Instant::now();
        sleep(2 * SECOND).await;
        assert!(leading.await.unwrap().unwrap() - start < 600 * MS);
        assert_eq!(runs.load(Ordering::Relaxed), 1, "the ticks that have come get one run");
        working.abort();
        sleep(HOUR).await;
    });
}

#[test]
fn shutdown_ends_the_attempts_and_the_waits() {
    play(Kind::Mutex, async |rig| {
        rig.stop();
        let client = lazy(rig).await;
        let lock = client.lock();
        let waiter = spawn(&client, async move { lock.acquire_within(HOUR).await });
        sleep(SECOND).await;
        let start = Instant::now();
        client.run(client.session().shutdown(MINUTE)).await.unwrap();
        assert!(start.elapsed() < HAND_OVER, "{:?}", start.elapsed());
        assert!(matches!(waiter.await.unwrap(), Err(AcquireError::Closed { .. })));
        rig.start_again();
        sleep(MINUTE).await;
        assert_eq!(rig.simulation().1.commands(), 0);
    });
}
