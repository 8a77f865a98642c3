//! `wait_replicas`: an acquire succeeds only if enough replicas have confirmed it. Otherwise the lock is released
//! again. `failover` shows what this is good for.

use std::time::Duration;

use leasehold_fair_lock::FairLock;
use leasehold_multi_lock::MultiLock;
use leasehold_mutex::{AcquireError, BackendErrorKind, LockOptions, Mutex, Session};
use leasehold_rwlock::{RwLock, UpgradeError};
use leasehold_semaphore::Semaphore;
use leasehold_tests::observe::{MOMENTS, Watch, dropped_after, kill_connections, moment};
use leasehold_tests::scene::{
    TIMEOUT, keys, keys_left, mutex, queued, run_command, session, session_with_timeout,
};
use leasehold_tests::topology::{start_together, wait_for_replicas};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{FaultProxy, Pick, Server, eventually};
use redis::AsyncCommands;
use tokio::join;
use tokio::task::JoinSet;

use crate::info;

/// A master, its replicas, and a session.
struct Replicated {
    master: Server,
    replicas: Vec<Server>,
    session: Session,
}

impl Replicated {
    async fn start(replicas: usize) -> Self {
        let master =
            Server::builder().debug_commands().arg("--repl-diskless-sync-delay", "0").start();
        let port = master.addr().port().to_string();
        let replicas = start_together(replicas, || Server::builder().replica_of(&port).start());
        wait_for_replicas(&replicas).await;
        Self { session: session(&master.url()).await, master, replicas }
    }

    /// How many replicas know that the mutex `a` is held.
    async fn replicas_with_a(&self) -> u32 {
        let mut count = 0;
        for replica in &self.replicas {
            let exists = replica.connection().await.exists::<_, bool>(&*keys("a").holds).await;
            count += u32::from(exists.expect("EXISTS"));
        }
        count
    }

    /// How often the master has run a command.
    async fn calls(&self, commands: &[&str]) -> u64 {
        self.master.command_calls().await.of(commands)
    }

    async fn assert_clean(&self) {
        let is_clean = async || {
            let keys = keys_left(&self.master).await;
            let is_limit = |key: &String| key.starts_with("lh1:semaphore:") && !key.contains("}:");
            self.session.statistics().tracked == 0 && keys.iter().all(is_limit)
        };
        eventually(TIMEOUT, "nothing is left", is_clean).await;
    }

    async fn is_blocked(&self) {
        let is_blocked = async || info(&self.master, "clients").await.contains("blocked_clients:1");
        eventually(TIMEOUT, "the master waits for a replica", is_blocked).await;
    }
}

fn within(count: u32, wait: Duration) -> LockOptions {
    LockOptions::default().lease(60 * SECOND).wait_replicas(count, wait)
}

/// Checks that an acquire failed because only `have` replicas have confirmed it, and not `wanted`.
fn assert_not_replicated<T: std::fmt::Debug>(
    acquired: Result<T, AcquireError>,
    wanted: u32,
    have: u64,
) {
    let found = match &acquired {
        Err(AcquireError::NotReplicated { wanted, acknowledged, .. }) => (*wanted, *acknowledged),
        other => panic!("{other:?}"),
    };
    assert_eq!(found, (wanted, have));
}

#[tokio::test]
async fn guard_waits_for_its_replicas() {
    let all = Replicated::start(2).await;
    let lock = |count, wait| mutex(&all.session, "a", within(count, wait));
    for count in [1, 2, 1, 2] {
        let guard = lock(count, TIMEOUT).acquire().await.unwrap();
        assert!(all.replicas_with_a().await >= count);
        assert!(lock(count, TIMEOUT).try_acquire().await.unwrap().is_none(), "the lock is busy");
        guard.release().await.unwrap();
    }
    assert_not_replicated(lock(3, SECOND).acquire().await, 3, 2);
    all.assert_clean().await;
    all.replicas[0].freeze();
    lock(1, TIMEOUT).acquire().await.unwrap().release().await.unwrap();
    assert_not_replicated(lock(2, SECOND).acquire().await, 2, 1);
    all.replicas[1].freeze();
    let start = Watch::start();
    let by_default = LockOptions::default().wait_replicas(1, None);
    assert_not_replicated(mutex(&all.session, "a", by_default).acquire().await, 1, 0);
    assert!(start.elapsed() >= 1900 * MS, "the default is 2 s");
    all.assert_clean().await;
    all.replicas.iter().for_each(Server::thaw);
    lock(2, TIMEOUT).acquire().await.unwrap().release().await.unwrap();
}

/// The release of the previous holder grants the lock, and does not wait for replicas itself.
#[tokio::test]
async fn handed_over_lock_waits_for_replicas() {
    let all = Replicated::start(1).await;
    let other = session(&all.master.url()).await;
    let holder = mutex(&other, "a", LockOptions::default());
    for is_frozen in [false, true] {
        let wait = if is_frozen { 100 * MS } else { TIMEOUT };
        let next = mutex(&all.session, "a", within(1, wait).max_wait(TIMEOUT));
        let held = holder.acquire_within(TIMEOUT).await.unwrap();
        let release = async {
            queued(&all.master, "a", 1).await;
            if is_frozen {
                all.replicas[0].freeze();
            }
            held.release().await.unwrap();
        };
        let (next, ()) = join!(next.acquire(), release);
        if is_frozen {
            assert_not_replicated(next, 1, 0);
            all.assert_clean().await;
        } else {
            assert_eq!(all.replicas_with_a().await, 1);
            next.unwrap().release().await.unwrap();
        }
    }
    assert_eq!(all.session.statistics().pushed_grants, 2);
}

#[tokio::test]
async fn every_kind_waits_for_replicas() {
    let all = Replicated::start(1).await;
    let plain = mutex(&all.session, "a", LockOptions::default());
    let kinds = |wait| {
        let fair = FairLock::with_options(&all.session, "f", within(1, wait)).unwrap();
        let sides = RwLock::with_options(&all.session, "r", within(1, wait)).unwrap();
        let permits = Semaphore::with_options(&all.session, "s", 3, within(1, wait))
            .unwrap()
            .many(2)
            .expect("legal");
        let several = MultiLock::of(&plain).and(&fair).and(&sides.read()).and(&permits);
        let (read, write) = (MultiLock::of(&sides.read()), MultiLock::of(&sides.write()));
        (sides, [MultiLock::of(&fair), read, write, MultiLock::of(&permits), several])
    };
    let ((patient, locks), (impatient, impatient_locks)) = (kinds(TIMEOUT), kinds(100 * MS));
    for lock in locks {
        lock.acquire().await.unwrap().release().await.unwrap();
    }
    // An upgrade is a new grant, so it waits for replicas. A downgrade is not, so it does not wait.
    let reading = patient.read().acquire().await.unwrap();
    reading.extend(300 * SECOND).await.unwrap();
    let writing = patient.try_upgrade(reading).await.unwrap();
    let reading = impatient.downgrade(writing).await.unwrap();
    all.replicas[0].freeze();
    let refused = impatient.try_upgrade(reading).await.unwrap_err();
    let UpgradeError::NotReplicated { guard, wanted: 1, acknowledged: 0 } = refused else {
        panic!("{refused:?}");
    };
    let holders = impatient.holders().await.unwrap();
    assert!(guard.is_held() && !holders[0].exclusive, "the read lock is still held");
    guard.release().await.unwrap();
    for lock in &impatient_locks {
        assert_not_replicated(lock.acquire().await, 1, 0);
        all.assert_clean().await;
    }
    // One member is held by somebody else, so this multi-lock acquires its members one by one.
    let held = plain.acquire().await.unwrap();
    assert_not_replicated(impatient_locks[4].acquire().await, 1, 0);
    held.release().await.unwrap();
    all.assert_clean().await;
}

/// Since Redis 7.2, `WAIT` ignores scripts that have changed nothing, so it could succeed although no replica has
/// received the grant. The renewal before `WAIT` must therefore always write something, even in the same millisecond as
/// the grant, or at the limit of `hold_at_most`.
#[tokio::test]
async fn renewal_before_a_wait_always_writes() {
    const TIMES: u64 = 20;
    let all = Replicated::start(1).await;
    let minute = LockOptions::default().fixed(60 * SECOND);
    let limited = LockOptions::default().lease(60 * SECOND).hold_at_most(60 * SECOND);
    for options in [minute, limited] {
        let writes = async |options: LockOptions| {
            let fair = FairLock::with_options(&all.session, "f", options.clone()).unwrap();
            let permits = Semaphore::with_options(&all.session, "s", 1, options).unwrap();
            drop(permits.acquire().await.unwrap()); // the first use sets the limit
            all.assert_clean().await;
            let before = all.calls(&["hset", "zadd"]).await;
            for _ in 0..TIMES {
                fair.acquire().await.unwrap().release().await.unwrap();
                permits.acquire().await.unwrap().release().await.unwrap();
            }
            all.calls(&["hset", "zadd"]).await - before
        };
        let plain = writes(options.clone()).await;
        assert_eq!(writes(options.wait_replicas(1, TIMEOUT)).await - plain, 2 * TIMES);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_locks_share_a_wait() {
    let all = Replicated::start(1).await;
    let acquire = async |count: u32, wait| {
        let mut tasks = JoinSet::new();
        for number in 0..count {
            let lock = mutex(&all.session, &format!("a{number}"), within(1, wait));
            tasks.spawn(async move { lock.acquire().await });
        }
        tasks.join_all().await
    };
    drop(acquire(1, TIMEOUT).await); // this opens the connection
    let before = all.calls(&["wait"]).await;
    assert!(acquire(200, TIMEOUT).await.iter().all(Result::is_ok));
    let waits = all.calls(&["wait"]).await - before;
    assert!((1..=100).contains(&waits), "{waits} for 200 locks");
    all.replicas[0].freeze();
    let before = all.calls(&["wait"]).await;
    for refused in acquire(100, 100 * MS).await {
        assert_not_replicated(refused, 1, 0);
    }
    let waits = all.calls(&["wait"]).await - before;
    assert!((1..=30).contains(&waits), "{waits} for 100 locks: they wait one after the other");
}

/// I9, I20: the future is dropped, the connection breaks, an operator releases the lock by force, or the session shuts
/// down.
#[tokio::test]
async fn interrupted_wait_leaves_nothing() {
    let all = Replicated::start(1).await;
    let brief = mutex(&all.session, "a", within(1, 50 * MS));
    let patient = mutex(&all.session, "a", within(1, TIMEOUT));
    for step in 0..MOMENTS {
        // Half of the calls are dropped while the replica does not answer.
        if step % 2 == 0 {
            all.replicas[0].freeze();
        } else {
            all.replicas[0].thaw();
        }
        drop(dropped_after(moment(step), brief.acquire()).await);
        all.assert_clean().await;
    }
    all.replicas[0].thaw();
    patient.acquire().await.unwrap().release().await.unwrap();
    all.replicas[0].freeze();

    // On a new connection, `WAIT` would succeed immediately, because nothing was written there.
    let second = mutex(&all.session, "a", within(1, SECOND));
    let cut = async {
        all.is_blocked().await;
        kill_connections(&all.master, "normal").await;
    };
    assert_not_replicated(join!(second.acquire(), cut).0, 1, 0);
    all.assert_clean().await;

    let stranger = mutex(&session(&all.master.url()).await, "a", LockOptions::default());
    let force = async {
        all.is_blocked().await;
        let ended = async {
            queued(&all.master, "a", 1).await;
            stranger.force_release(|_| true).await.unwrap()
        };
        let (guard, ended) = join!(stranger.acquire(), ended);
        assert_eq!(ended.len(), 1);
        let guard = guard.unwrap();
        all.replicas[0].thaw();
        guard
    };
    let (refused, guard) = join!(patient.acquire_within(2 * SECOND), force);
    let Err(AcquireError::TimedOut { waited, .. }) = refused else { panic!("{refused:?}") };
    assert!(waited >= 2 * SECOND, "{waited:?} is only the time of the last attempt");
    guard.release().await.unwrap();

    all.replicas[0].freeze();
    let shutdown = async {
        all.is_blocked().await;
        let start = Watch::start();
        all.session.shutdown(TIMEOUT).await.unwrap();
        start
    };
    let (refused, start) = join!(patient.acquire(), shutdown);
    assert!(matches!(refused, Err(AcquireError::Closed { .. })), "{refused:?}");
    assert!(start.awake() < TIMEOUT / 2, "{:?}", start.awake());
    assert_eq!(keys_left(&all.master).await, [""; 0]);
}

/// The master refuses `WAIT` for longer than the replicas may take. Then it becomes a replica for a moment.
#[tokio::test]
async fn replica_wait_retries_temporary_errors() {
    let all = Replicated::start(1).await;
    let proxy = FaultProxy::to(&all.master);
    let (session, _events) = session_with_timeout(proxy.url(), SECOND / 2).await;
    let lock = mutex(&session, "a", within(1, 100 * MS));
    for (times, error) in [(12, "-TRYAGAIN later"), (1, "-UNBLOCKED master -> replica")] {
        proxy.replace_replies(Pick::next(times).containing("WAIT"), error);
        lock.acquire_within(TIMEOUT).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn impossible_replica_waits_are_refused_at_once() {
    let all = Replicated::start(1).await;
    let rules = ["ACL", "SETUSER", "narrow", "on", ">secret", "~*", "&*", "+@all", "-wait"];
    run_command(&all.master, &rules).await;
    let narrow = session(&all.master.url().replace("redis://", "redis://narrow:secret@")).await;
    let refused = mutex(&narrow, "a", within(1, SECOND)).acquire().await;
    let Err(AcquireError::Backend { source: error, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!(error.kind(), BackendErrorKind::NoPermission);
    assert!(error.to_string().contains("wait"), "{error}");

    let none = Mutex::with_options(&narrow, "a", within(1, Duration::ZERO));
    assert!(none.is_err_and(|error| error.setting() == "wait_replicas"));
    // The tolerance for clock drift uses up this whole lease, so every attempt would fail. The first error is final.
    let tiny = LockOptions::default().lease(2 * MS).wait_replicas(1, MS).wait_forever();
    let refused = tokio::time::timeout(TIMEOUT, mutex(&all.session, "a", tiny).acquire()).await;
    assert!(matches!(refused, Ok(Err(AcquireError::ValidityTooShort { .. }))), "{refused:?}");
}

/// The first acquire is no longer polled while the master waits for the replica, as if its runtime were blocked.
#[tokio::test]
async fn unpolled_acquire_delays_no_other() {
    let replicated = Replicated::start(1).await;
    let [a, b] = ["a", "b"].map(|name| mutex(&replicated.session, name, within(1, 3 * TIMEOUT)));
    replicated.replicas[0].freeze();
    let mut unpolled = Box::pin(a.acquire());
    tokio::select! {
        acquired = &mut unpolled => panic!("{acquired:?}"),
        () = replicated.is_blocked() => {}
    }
    replicated.replicas[0].thaw();
    let acquired = tokio::time::timeout(TIMEOUT, b.acquire()).await.expect("it does not hang");
    acquired.unwrap().release().await.unwrap();
    unpolled.await.unwrap().release().await.unwrap();
    replicated.assert_clean().await;
}

/// A promotion changes the ID too, after the server may have lost the write as a replica.
#[tokio::test]
async fn wait_counts_only_if_the_replication_id_has_not_changed() {
    let Replicated { master, replicas, session } = &Replicated::start(1).await;
    let lock = Mutex::with_options(session, "a", LockOptions::default().wait_replicas(1, None));
    let options = leasehold::QueueOptions::default().wait_replicas(1, None);
    let (lock, queue) =
        (lock.unwrap(), leasehold::JobQueue::with_options(session, "q", options).unwrap());
    let write = async |is_push| match is_push {
        true => queue.push("key", "job").await.unwrap(),
        false => lock.acquire().await.unwrap().release().await.unwrap(),
    };
    for (is_push, changes) in [(false, false), (false, true), (true, false), (true, true)] {
        write(is_push).await; // Loads the scripts.
        master.reset_stats().await;
        replicas[0].freeze();
        join!(write(is_push), async {
            let waits = async || info(master, "clients").await.contains("blocked_clients:1");
            eventually(TIMEOUT, "the call waits for the replica", waits).await;
            if changes {
                run_command(master, &["DEBUG", "CHANGE-REPL-ID"]).await;
            }
            replicas[0].thaw();
        });
        let waits = master.command_calls().await.of(&["wait"]);
        assert_eq!(waits, 1 + u64::from(changes), "{is_push}");
    }
}
