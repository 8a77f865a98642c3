//! Servers that are out of memory, evict keys, refuse connections or forget their scripts.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use leasehold::{AcquireError, BackendErrorKind, LockOptions, LostReason};
use leasehold_leader::{Job, Schedule};
use leasehold_lua::Script;
use leasehold_tests::observe::Monitor;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, keys_left, run_command, session};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::verbs::{Everything, Refusals};
use leasehold_tests::{FaultProxy, Server, eventually, rounds};
use redis::AsyncCommands;

use crate::quick_session;

/// New locks and waiters need memory. Renewing, changing and releasing existing locks does not.
#[tokio::test]
async fn full_server_refuses_newcomers_only() {
    let server = Server::start();
    let session = quick_session(&server.url()).connect().await.unwrap();
    let held = Everything::acquire(&session).await;
    let renewed = Kind::Mutex.lock(&session, "renewed", LockOptions::default().lease(4 * SECOND));
    let renewed = renewed.acquire().await.unwrap();
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let refusals = held.use_all().await;
    let newcomers = ["acquire", "acquire several", "arm", "enter again", "try_acquire", "wait"];
    let expected = newcomers.map(|verb| (verb, Some(BackendErrorKind::OutOfMemory)));
    assert_eq!(refusals, Refusals::from(expected));
    let renewals = session.statistics().renewals;
    eventually(TIMEOUT, "renewals", async || session.statistics().renewals > renewals + 1).await;
    renewed.release().await.unwrap();
    let nothing = async || session.statistics().tracked == 0;
    eventually(TIMEOUT, "refused waiters have left their queues", nothing).await;
}

/// Redis 8.8 refuses `SUBSCRIBE` when it is full.
#[tokio::test]
async fn full_server_can_be_operated_and_keeps_the_holds_of_a_quarantine() {
    let server = Server::start();
    let holder = quick_session(&server.url()).quarantine(1, 3 * SECOND).connect().await.unwrap();
    let lock = |session: &_| leasehold::Mutex::new(session, "stuck").unwrap();
    let guard = lock(&holder).acquire_within(TIMEOUT).await.unwrap();
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    run_command(&server, &["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    tokio::time::sleep(4 * SECOND).await;
    assert!(guard.is_held());

    let operator = session(&server.url()).await;
    assert!(operator.preflight().await.unwrap().to_string().contains("out of memory"));
    assert_eq!(lock(&operator).force_release(|_| true).await.unwrap().len(), 1);
    run_command(&server, &["CONFIG", "SET", "maxmemory", "0"]).await;
    let have_subscribed = async || leasehold_tests::scene::inboxes(&server).await == 2;
    eventually(TIMEOUT, "both sessions subscribe", have_subscribed).await;
}

/// These calls travel together, the releases first. Redis itself refuses nothing after a script's first write.
#[tokio::test]
async fn full_server_refuses_acquires_behind_releases() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let lock =
        |age, kind: &Kind| kind.lock(&session, format!("{age} {kind:?}"), LockOptions::default());
    let mut guards = Vec::new();
    for kind in Kind::ALL {
        guards.push(lock("old", kind).acquire().await.unwrap());
    }
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let releasing = join_all(guards.into_iter().map(|guard| guard.release()));
    let acquiring = join_all(Kind::ALL.iter().map(async |kind| lock("new", kind).acquire().await));
    let (released, acquired) = futures_util::future::join(releasing, acquiring).await;
    assert!(released.iter().all(Result::is_ok), "{released:?}");
    for acquired in acquired {
        let Err(AcquireError::Backend { source, .. }) = acquired else { panic!("{acquired:?}") };
        assert_eq!(source.kind(), BackendErrorKind::OutOfMemory);
    }
}

/// If the server refuses a waiter's check, the waiter gets an error and leaves the queue. Otherwise the lock could be
/// granted to it later (I9). A waiter that gets the lock before its next check needs no memory.
#[tokio::test]
async fn full_server_ends_waits_with_an_error() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let lock = Kind::Mutex.lock(&session, "a", LockOptions::default());
    let guard = lock.acquire().await.unwrap();
    let view = lock.clone();
    let waiting = tokio::spawn(async move { view.acquire_within(TIMEOUT).await.map(drop) });
    eventually(TIMEOUT, "it waits", async || lock.has_waiters(1).await).await;
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let Err(AcquireError::Backend { source: error, .. }) = waiting.await.unwrap() else {
        panic!("granted")
    };
    assert_eq!(error.kind(), BackendErrorKind::OutOfMemory);
    eventually(TIMEOUT, "it has left", async || lock.has_waiters(0).await).await;
    run_command(&server, &["CONFIG", "SET", "maxmemory", "0"]).await;
    let waiting = lock.waiter(1).await;
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    guard.release().await.unwrap();
    waiting.await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn evicted_hold_is_lost_at_its_next_renewal() {
    let policy = ["--maxmemory-policy", "volatile-lru"];
    let server = Server::builder().arg("--maxmemory", "4mb").arg(policy[0], policy[1]).start();
    let session = session(&server.url()).await;
    let mut guards = Vec::new();
    for kind in Kind::ALL {
        let lock =
            kind.lock(&session, format!("{kind:?}"), LockOptions::default().lease(6 * SECOND));
        guards.push(lock.acquire().await.unwrap());
    }
    // Add keys without an expiry. The server evicts keys that have one, until none are left.
    let (mut connection, filling) = (server.connection().await, "x".repeat(10_000));
    let mut filled = 0;
    while connection.set::<_, _, ()>(format!("other {filled}"), &filling).await.is_ok() {
        filled += 1;
    }
    let before = session.statistics().renewals;
    for guard in &guards {
        assert_eq!(guard.lost().await, LostReason::Expired);
    }
    let renewals = session.statistics().renewals - before;
    assert!(renewals <= guards.len() as u64, "{renewals} renewals");
}

/// The connections of a waiter break, and the server accepts no new ones.
#[tokio::test]
async fn waiter_outlasts_a_server_full_of_clients() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let mut control = server.connection().await;
    let mut set_maxclients = async |most: &str| {
        let mut command = redis::cmd("CONFIG");
        command.arg(&["SET", "maxclients", most]);
        command.exec_async(&mut control).await.expect("CONFIG SET");
    };
    let near = Kind::Mutex.lock(&session(&server.url()).await, "a", LockOptions::default());
    let far = quick_session(proxy.url()).connect().await.unwrap();
    let guard = near.acquire().await.unwrap();
    let waiting = Kind::Mutex.lock(&far, "a", LockOptions::default()).waiter(1).await;
    set_maxclients("1").await;
    let (checks, connections) = (far.statistics().checks, proxy.connections());
    proxy.cut();
    let refused =
        async || far.statistics().checks > checks + 2 && proxy.connections() > connections + 2;
    eventually(TIMEOUT, "it is refused", refused).await;
    assert!(!waiting.is_finished());
    set_maxclients("1000").await;
    guard.release().await.unwrap();
    waiting.await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn forgotten_scripts_are_sent_again() {
    let server = Server::start();
    let session = quick_session(&server.url()).connect().await.unwrap();
    server.reset_stats().await;
    let using = async {
        for _ in 0..3 {
            let refusals = Everything::acquire(&session).await.use_all().await;
            assert_eq!(refusals, Refusals::new());
        }
    };
    let forgetting = async {
        loop {
            run_command(&server, &["SCRIPT", "FLUSH"]).await;
            tokio::time::sleep(5 * MS).await;
        }
    };
    tokio::select! {
        () = using => {}
        () = forgetting => {}
    }
    let again = server.command_calls().await.of(&["eval"]);
    assert!(again > 100, "only {again} scripts were sent again");
}

fn scripts() -> BTreeMap<String, &'static Script> {
    let hash =
        |script: &Script| script.hash(|it| redis::Script::new(it).get_hash().into()).to_owned();
    leasehold_lua::scripts().into_iter().map(|script| (hash(script), script)).collect()
}

/// I17: this runs every script, and compares the keys in its commands with its declared keys.
#[tokio::test]
async fn scripts_touch_only_the_keys_they_declare() {
    let server = Server::start();
    let (scripts, mut ran) = (scripts(), BTreeSet::new());
    for script in scripts.values() {
        run_command(&server, &["SCRIPT", "LOAD", script.source()]).await;
    }
    let session = quick_session(&server.url()).connect().await.unwrap();
    let gated = quick_session(&server.url()).quarantine(1, 3600 * SECOND).connect().await.unwrap();
    let monitor = Monitor::of(&server);
    reclaim_each_kind(&server, &session).await;
    assert_eq!(Everything::acquire(&session).await.use_all().await, Refusals::new());
    leasehold::Semaphore::new(&session, "reset", 1).unwrap().reset_limit().await.unwrap();
    run_a_job_and_list_it(&session).await;
    leasehold_tests::job_queue::fill_and_empty(&session).await;
    run_repair_scripts(&session).await;
    let wake = |_| leasehold_lua::queue::Calls::new(b"", b"q").wake();
    leasehold_runtime::engine::ask(&session, wake).await.unwrap();
    let touch = |_| leasehold_lua::queue::touch(b"lh1:queue:{q}");
    leasehold_runtime::engine::ask(&session, touch).await.unwrap();
    leasehold::Mutex::new(&gated, "gated").unwrap().try_acquire().await.unwrap_err();
    let mut declared: Vec<String> = Vec::new();
    for line in monitor.commands(&server).await {
        let (from, command) = line.split_once("] ").unwrap_or_default();
        let words: Vec<_> = command.split('"').skip(1).step_by(2).map(str::to_owned).collect();
        if !from.ends_with(" lua") {
            let script = words.get(1).and_then(|hash| scripts.get(hash));
            ran.extend(script.map(|script| script.name()));
            let keys = words.get(2).filter(|_| script.is_some());
            let keys = keys.map_or(0, |count| count.parse::<usize>().unwrap());
            declared = words.into_iter().skip(3).take(keys).collect();
            continue;
        }
        let touched = match words[0].to_uppercase().as_str() {
            "TIME" | "INFO" | "PUBLISH" | "PUBSUB" => &[],
            "EXISTS" | "DEL" => &words[1..],
            _ => &words[1..2],
        };
        assert!(touched.iter().all(|key| declared.contains(key)), "{words:?} of {declared:?}");
    }
    let missing: Vec<_> = scripts.values().filter(|it| !ran.contains(it.name())).collect();
    assert!(missing.is_empty(), "these never ran: {missing:?}");
}

async fn run_repair_scripts(session: &leasehold::Session) {
    leasehold::JobQueue::new(session, "q").expect("legal").pause(TIMEOUT).await.expect("a reply");
    let guard =
        leasehold::Mutex::new(session, "q").expect("legal").acquire().await.expect("a reply");
    let (queue, lock) =
        (leasehold_lua::queue::Calls::new(b"", b"q"), leasehold_tests::scene::keys("q"));
    for call in leasehold_tests::job_queue::repair_calls(&queue, &lock, guard.fencing_token().get())
    {
        leasehold_runtime::engine::ask(session, |_| call).await.expect("a reply");
    }
}

async fn run_a_job_and_list_it(session: &leasehold::Session) {
    let job = Job::new(session, "job", Schedule::every(SECOND)).expect("legal");
    let has_run =
        async || job.last_run().await.expect("a reply").is_some_and(|run| run.ended.is_some());
    tokio::select! {
        _ = job.run(async |_| ()) => {}
        _ = eventually(TIMEOUT, "a run", has_run) => {}
    }
    let name = leasehold::Name::new("job");
    let kinds = leasehold_lua::kinds().map(|verbs| verbs.kind).chain(["latch"]);
    let objects: Vec<_> = kinds.map(|kind| (kind, &name)).collect();
    leasehold_runtime::engine::survey(session, &objects).await.expect("a reply");
}

/// I18: there are thousands of dead waiters before the first living one. A single call removes only a few hundred
/// of them, so it does not block the server for long.
#[tokio::test]
async fn dead_waiters_are_removed_in_small_steps() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let script = redis::Script::new(
        "for i = 1, 1000 do
            local id = 'dead' .. ARGV[1] .. '-' .. i .. '|1000|w|inbox'
            redis.call('ZADD', KEYS[1], i, id)
            redis.call('HSET', KEYS[2], id, '1|o|n')
        end",
    );
    for kind in Kind::ALL {
        let lock = kind.lock(&session, format!("{kind:?}"), LockOptions::default());
        let thousands = rounds(100);
        for batch in 0..thousands {
            let mut call = script.key(&*lock.keys().queue);
            let call = call.key(&*lock.keys().timeouts).arg(batch);
            let () = call.invoke_async(&mut server.connection().await).await.unwrap();
        }
        server.reset_stats().await;
        lock.acquire_within(TIMEOUT).await.unwrap().release().await.unwrap();
        let calls = server.command_calls().await.of(&["eval", "evalsha"]);
        assert!(calls > 3 * u64::from(thousands), "{kind:?}: {calls} calls");
    }
    assert_eq!(keys_left(&server).await.len(), 2, "only the limits of the two semaphores");
}

/// Makes the server a new master without data, while its connections stay open.
async fn reclaim_each_kind(server: &Server, session: &leasehold::Session) {
    let mut guards = Vec::new();
    for kind in Kind::ALL {
        let lock = kind.lock(session, format!("reclaimed {kind:?}"), LockOptions::default());
        guards.push(lock.acquire().await.expect("it is free"));
    }
    let nobody = leasehold_tests::ClosedPort::reserve();
    run_command(server, &["FLUSHALL"]).await;
    run_command(server, &["REPLICAOF", "127.0.0.1", &nobody.addr().port().to_string()]).await;
    run_command(server, &["REPLICAOF", "NO", "ONE"]).await;
    tokio::time::sleep(5 * SECOND).await; // The next heartbeat finds the new master, whose grace follows.
    for guard in guards {
        guard.release().await.expect("it was reclaimed");
    }
}
