//! The calls that sessions send, and the commands that their scripts run. Only a real server shows the latter.

use futures_util::future::join_all;
use leasehold::{AcquireError, LockOptions, Semaphore, Session};
use leasehold_tests::observe::Monitor;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, keys, run_command};
use leasehold_tests::session_lock::Lock;
use leasehold_tests::{Server, eventually};
use redis::AsyncCommands;
use tokio::task::JoinSet;

const ROUNDS: usize = 20;

/// The most commands that the scripts may run for an acquire and its release: if the lock is free, and if the acquire
/// queues and gets the lock handed over. The exact number differs a little with the time between two calls.
fn budget(kind: Kind) -> (usize, usize) {
    match kind {
        Kind::Mutex | Kind::FairLock => (10, 40),
        Kind::Write | Kind::Read => (16, 70),
        Kind::OnePermit | Kind::AllPermits => (22, 75),
    }
}

/// A server that knows all scripts, so that no call has to be sent twice.
async fn server() -> Server {
    let server = Server::start();
    for script in leasehold_lua::scripts() {
        run_command(&server, &["SCRIPT", "LOAD", script.source()]).await;
    }
    server
}

/// A session that repeats no call and confirms no grant, even if the machine is slow.
async fn session(server: &Server) -> Session {
    let builder = Session::builder(server.url()).expect("a URL").grant_lease(3 * TIMEOUT);
    builder.connect_timeout(TIMEOUT).response_timeout(TIMEOUT).connect().await.expect("a session")
}

/// What a server has done for acquires and releases.
#[derive(Debug, Default)]
struct Work {
    calls: usize,
    /// The commands inside the scripts of these calls.
    commands: usize,
    messages: usize,
}

impl Work {
    /// Leaves out checks, renewals and heartbeats, because their number depends on how long the test takes.
    async fn recorded(monitor: &Monitor, server: &Server) -> Self {
        let scripts = leasehold_lua::scripts().into_iter();
        let verbs = ["check", "renew", "greet"];
        let periodic: Vec<_> = scripts
            .filter(|script| verbs.iter().any(|verb| script.name().ends_with(verb)))
            .chain([leasehold_lua::trial::probe(&keys("any"), b"", "").script])
            .map(|script| redis::Script::new(script.source()).get_hash().to_owned())
            .collect();
        let (mut work, mut counts) = (Self::default(), false);
        for line in monitor.commands(server).await {
            if line.contains("] \"EVAL") {
                counts = !periodic.iter().any(|hash| line.contains(hash));
                work.calls += usize::from(counts);
            } else if counts && line.contains(" lua] ") {
                work.commands += 1;
                work.messages += usize::from(line.contains("] \"PUBLISH\""));
            }
        }
        work
    }
}

async fn use_repeatedly(lock: Lock) {
    for _ in 0..ROUNDS {
        let guard = lock.acquire_within(TIMEOUT).await.expect("it is free");
        guard.release().await.expect("still held");
    }
}

#[tokio::test]
async fn free_lock_costs_two_calls() {
    let server = server().await;
    let session = session(&server).await;
    for &kind in Kind::ALL {
        let monitor = Monitor::of(&server);
        use_repeatedly(kind.lock(&session, format!("{kind:?}"), LockOptions::default())).await;
        let work = Work::recorded(&monitor, &server).await;
        assert_eq!((work.calls, work.messages), (2 * ROUNDS, 0), "{kind:?}");
        assert!(
            (work.calls..=ROUNDS * budget(kind).0).contains(&work.commands),
            "{kind:?}: {work:?}"
        );
    }
}

#[tokio::test]
async fn tombstone_of_another_call_costs_two_commands() {
    let server = server().await;
    let session = session(&server).await;
    for &kind in Kind::ALL {
        let lock = kind.lock(&session, format!("{kind:?}"), LockOptions::default());
        let mut mark = redis::cmd("ZADD");
        mark.arg(&*lock.keys().gone).arg(1_u64 << 50).arg("another call");
        mark.exec_async(&mut server.connection().await).await.unwrap();
        let monitor = Monitor::of(&server);
        use_repeatedly(lock).await;
        let work = Work::recorded(&monitor, &server).await;
        assert!(work.commands <= ROUNDS * (budget(kind).0 + 2), "{kind:?}: {work:?}");
    }
}

#[tokio::test]
async fn cool_down_keeps_other_releases_on_the_fast_path() {
    let server = server().await;
    let session = session(&server).await;
    let limit = |options| Semaphore::with_options(&session, "limit", 100, options).unwrap();
    let cooling = limit(LockOptions::default().hold_at_least(3 * TIMEOUT));
    cooling.acquire().await.unwrap().release().await.unwrap();
    let plain = limit(LockOptions::default());
    let permits = join_all((0..ROUNDS).map(|_| plain.acquire())).await;
    let monitor = Monitor::of(&server);
    for released in join_all(permits.into_iter().map(|permit| permit.unwrap().release())).await {
        released.unwrap();
    }
    let work = Work::recorded(&monitor, &server).await;
    assert!(work.calls < ROUNDS / 2 && work.commands <= ROUNDS * 7, "{work:?}");
}

/// Calls that are made at the same time travel together, and that adds no commands.
#[tokio::test]
async fn free_locks_of_many_tasks_share_calls() {
    const TASKS: usize = 64;
    let server = server().await;
    let session = session(&server).await;
    for &kind in Kind::ALL {
        let monitor = Monitor::of(&server);
        let lock = |task| kind.lock(&session, format!("{kind:?} {task}"), LockOptions::default());
        let tasks: JoinSet<()> = (0..TASKS).map(lock).map(use_repeatedly).collect();
        tasks.join_all().await;
        let work = Work::recorded(&monitor, &server).await;
        assert!(work.calls < TASKS * ROUNDS && work.messages == 0, "{kind:?}: {work:?}");
        assert!(work.commands <= TASKS * ROUNDS * budget(kind).0, "{kind:?}: {work:?}");
    }
}

/// The sample shows whether the queue is full of absent waiters.
#[tokio::test]
async fn refusals_that_travel_together_share_a_sample() {
    let server = server().await;
    let session = session(&server).await;
    for kind in [Kind::Mutex, Kind::FairLock, Kind::Write, Kind::AllPermits] {
        let lock = kind.lock(&session, format!("{kind:?}"), LockOptions::default().max_waiters(1));
        let _guard = lock.acquire_within(TIMEOUT).await.expect("it is free");
        let waiter = lock.waiter(1).await;
        server.reset_stats().await;
        for refused in join_all((0..30).map(|_| lock.acquire_within(TIMEOUT))).await {
            assert!(matches!(refused, Err(AcquireError::Saturated { .. })), "{kind:?}");
        }
        let calls = server.command_calls().await;
        assert!((1..=calls.of(&["evalsha"])).contains(&calls.of(&["zrandmember"])), "{calls:?}");
        waiter.abort();
    }
}

/// Two sessions take turns. Each turn is one call to queue, one call to release, and one message.
#[tokio::test]
async fn hand_over_costs_two_calls_and_a_message() {
    let server = server().await;
    let sessions = [session(&server).await, session(&server).await];
    let mut connection = server.connection().await;
    for &kind in Kind::ALL {
        let lock = |kind: Kind, session, name| kind.lock(session, name, LockOptions::default());
        let name = format!("{kind:?}");
        let locks = [lock(kind, &sessions[0], &*name), lock(kind.rival(), &sessions[1], &*name)];
        let mut guard = locks[1].acquire_within(TIMEOUT).await.unwrap();
        let monitor = Monitor::of(&server);
        for next in locks.iter().cycle().take(ROUNDS) {
            let release = async {
                let queue = &*next.keys().queue;
                let waits = async || connection.exists(queue).await.unwrap();
                eventually(TIMEOUT, "it queues", waits).await;
                guard.release().await.unwrap();
            };
            guard = tokio::join!(next.acquire_within(3 * TIMEOUT), release).0.unwrap();
        }
        let work = Work::recorded(&monitor, &server).await;
        assert_eq!((work.calls, work.messages), (2 * ROUNDS, ROUNDS), "{kind:?}");
        assert!(work.commands <= ROUNDS * budget(kind).1, "{kind:?}: {work:?}");
        guard.release().await.unwrap();
    }
}
