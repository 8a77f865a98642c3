//! Failovers under Sentinel and under load, with the same faults for sessions with and without a quarantine.

use std::sync::{Arc, Mutex as Shared, Weak};

use leasehold::{Event, LockOptions, Mutex, MutexGuard, Session};
use leasehold_tests::proxy::Profile;
use leasehold_tests::scene::{EventLog, TIMEOUT, run_command};
use leasehold_tests::topology::Sentinels;
use leasehold_tests::units::{GRACE, MS, SECOND};
use leasehold_tests::{FaultProxy, eventually, is_soak};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::LEASE;

const LOCKS: usize = 8;

/// What the users of some locks have seen.
#[derive(Default)]
struct History {
    /// The guards of each lock that have not been dropped.
    guards: [Vec<Weak<MutexGuard>>; LOCKS],
    granted: usize,
    overlaps: usize,
}

impl History {
    /// A guard that has reported a loss never holds again, so every overlap begins with a new one.
    fn add(&mut self, lock: usize, guard: &Arc<MutexGuard>) {
        if guard.is_held() {
            self.guards[lock].retain(|other| other.upgrade().is_some_and(|other| other.is_held()));
            self.overlaps += self.guards[lock].len();
            self.guards[lock].push(Arc::downgrade(guard));
            self.granted += 1;
        }
    }
}

async fn use_lock(session: Session, lock: usize, history: Arc<Shared<History>>) {
    let options = LockOptions::default().lease(LEASE);
    let mutex = Mutex::with_options(&session, lock.to_string(), options).unwrap();
    for turn in 1..u32::MAX {
        let Ok(guard) = mutex.acquire_within(SECOND).await else {
            sleep(20 * MS).await;
            continue;
        };
        let guard = Arc::new(guard);
        history.lock().unwrap().add(lock, &guard);
        drop(guard.while_held(sleep(if turn % 2 == 0 { 20 * MS } else { LEASE })).await);
    }
}

/// Sessions that ask the sentinels, and one for each server that never leaves it, as behind an address that is out of date.
async fn start_users(
    group: &Sentinels,
    has_option: bool,
    tasks: &mut JoinSet<()>,
) -> Arc<Shared<History>> {
    let history = Arc::<Shared<History>>::default();
    let watched = (0..2).map(|_| Session::sentinel_builder(group.urls(), group.service()));
    for builder in watched.chain(group.servers().iter().map(|it| Session::builder(it.url()))) {
        let builder = builder.unwrap().connect_timeout(5 * SECOND).prefix(format!("{has_option}:"));
        let builder = if has_option { builder.quarantine(3, LEASE) } else { builder };
        let session = builder.connect().await.unwrap();
        for lock in 0..LOCKS {
            tasks.spawn(use_lock(session.clone(), lock, history.clone()));
        }
    }
    history
}

/// Kills, freezes or cuts off the primary, and brings it back.
async fn fail_over(group: &Sentinels, round: u32) {
    let number = group.master().await;
    let old = &group.servers()[number];
    match round % 3 {
        0 => old.kill(),
        1 => old.freeze(),
        // To the sentinels it looks dead, and the replicas can't attach again. Its clients go on.
        _ => {
            run_command(old, &["ACL", "SETUSER", "default", "-ping", "-psync", "-sync"]).await;
            run_command(old, &["CLIENT", "KILL", "TYPE", "replica"]).await;
        }
    }
    eventually(3 * TIMEOUT, "another server is the primary", async || {
        group.master().await != number
    })
    .await;
    match round % 3 {
        0 => old.restart(),
        1 => old.thaw(),
        // Both primaries grant locks only after the grace of the new one.
        _ => sleep(GRACE).await,
    }
    sleep(LEASE).await;
    run_command(old, &["ACL", "SETUSER", "default", "+@all"]).await;
    rejoin(group, number).await;
}

/// Attaches a former primary, which is faster than waiting for the sentinels. They may fail over again at any time, even
/// back to this server.
async fn rejoin(group: &Sentinels, former: usize) {
    let (servers, primary) = (group.servers(), group.master().await);
    if primary != former {
        super::attach(&servers[former], servers[primary].addr().port()).await;
    }
    group.wait_until_reunited().await;
}

/// With `--nocapture`, this prints what each failover has caused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failovers_give_two_holders_only_without_the_option() {
    let (group, mut tasks) = (Sentinels::start().await, JoinSet::new());
    let plain = start_users(&group, false, &mut tasks).await;
    let safe = start_users(&group, true, &mut tasks).await;
    let counts = |history: &Shared<History>| {
        let history = history.lock().unwrap();
        (history.granted, history.overlaps)
    };
    for round in 0..if is_soak() { 100 } else { 3 } {
        fail_over(&group, round).await;
        let before = counts(&safe).0;
        eventually(5 * LEASE, "locks are granted again", async || counts(&safe).0 > before + LOCKS)
            .await;
        let fault = ["killed", "frozen", "cut off"][round as usize % 3];
        let ((granted, overlaps), (safely, unsafely)) = (counts(&plain), counts(&safe));
        println!(
            "primary {fault:<8} second holders so far: {overlaps} of {granted} without a quarantine, {unsafely} of {safely} with it"
        );
        assert_eq!(unsafely, 0);
    }
    assert!(counts(&plain).1 > 0, "these faults prove nothing");
}

/// A primary that sends no messages may be a proxy, or just in trouble. Either way it says nothing about its successor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_outlasts_a_primary_that_seems_mute() {
    let (group, events) = (Sentinels::start().await, EventLog::default());
    let old = &group.servers()[0];
    let proxy = FaultProxy::to(old);
    let (real, proxied) = (old.addr().port(), proxy.addr().port());
    let builder = Session::sentinel_builder(group.urls(), group.service()).unwrap();
    let builder = builder.connect_timeout(5 * SECOND).quarantine(3, LEASE).map_addresses(
        move |host, port| (host.to_owned(), if port == real { proxied } else { port }),
    );
    let lock = Mutex::new(&events.record(builder).connect().await.unwrap(), "a").unwrap();
    super::hold(&lock).await.release().await.unwrap();

    proxy.imitate(Profile::NoPubSub);
    proxy.cut();
    let polls = async || events.count(|event| matches!(event, Event::Polling { .. })) > 0;
    eventually(TIMEOUT, "the session polls", polls).await;
    let refused = lock.try_acquire().await.unwrap_err();
    assert!(refused.to_string().contains("no messages arrive"), "{refused}");

    let kill = async {
        sleep(3 * SECOND).await;
        old.kill();
    };
    let (acquired, ()) = tokio::join!(lock.acquire_within(4 * TIMEOUT), kill);
    acquired.unwrap().release().await.unwrap();
}
