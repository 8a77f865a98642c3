//! Servers that answer with errors.

use futures_util::future::join_all;
use leasehold_mutex::{
    AcquireError, BackendErrorKind, ExtendError, LockOptions, LostReason, Mutex, ReleaseError,
    Session,
};
use leasehold_simulation::{Network, Process, Server, simulate};
use leasehold_tests::acl;
use leasehold_tests::scene::hash_of;
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::verbs::{Everything, LONGEST_LEASE, Refusals};
use tokio::time::{Instant, sleep};

/// Temporary errors: the server loads its data, fails over, moves a slot, or runs a long script.
const TEMPORARY: [&str; 7] = [
    "LOADING Redis is loading the dataset in memory",
    "BUSY Redis is busy running a script",
    "TRYAGAIN Multiple keys request during rehashing of slot",
    "CLUSTERDOWN The cluster is down",
    "MASTERDOWN Link with MASTER is down",
    "ASK 1 127.0.0.1:1",
    "NOREPLICAS Not enough good replicas to write.",
];

/// Errors that do not go away by waiting.
const PERMANENT: [(&str, BackendErrorKind); 8] = [
    ("OOM command not allowed when used memory > 'maxmemory'.", BackendErrorKind::OutOfMemory),
    ("NOPERM this user has no permissions", BackendErrorKind::NoPermission),
    ("NOAUTH Authentication required.", BackendErrorKind::Auth),
    ("WRONGTYPE Operation against a key", BackendErrorKind::WrongType),
    ("CROSSSLOT Keys in request don't hash to the same slot", BackendErrorKind::CrossSlot),
    ("ERR unknown command 'EVALSHA'", BackendErrorKind::Unsupported),
    ("ERR value is not an integer or out of range", BackendErrorKind::Server),
    ("MISCONF Redis is configured to save RDB snapshots", BackendErrorKind::Server),
];

/// A client, and a server that can refuse its calls.
struct Scene {
    server: Server,
    process: Process,
    session: Session,
    lock: Mutex,
}

impl Scene {
    async fn new() -> Self {
        let network = Network::new(1);
        let server = network.add_server("server", 1);
        let process = Process::new("client", &network);
        let session = process.run(Session::connect("redis://server/")).await.unwrap();
        let lock = Mutex::with_options(&session, "lock", LockOptions::default().lease(3 * SECOND))
            .unwrap();
        // This sends the scripts to the server.
        let guard = process.run(lock.acquire()).await.unwrap();
        process.run(guard.extend(3 * SECOND)).await.unwrap();
        process.run(guard.release()).await.unwrap();
        Self { server, process, session, lock }
    }

    /// Runs a call while the server answers all scripts with this error. Returns the result and the number of commands.
    async fn refused<T>(&self, error: &str, call: impl Future<Output = T>) -> (T, u64) {
        self.server.answer_scripts(Some(&format!("-{error}")));
        let before = self.server.commands();
        let result = self.process.run(call).await;
        let commands = self.server.commands() - before;
        self.server.answer_scripts(None);
        self.server.assert_faults_fired();
        (result, commands)
    }

    /// The same, but the server recovers after 300 ms.
    async fn delayed<T>(&self, error: &str, call: impl Future<Output = T>) -> T {
        self.server.answer_scripts(Some(&format!("-{error}")));
        let recovers = async {
            sleep(300 * MS).await;
            self.server.answer_scripts(None);
            self.server.assert_faults_fired();
        };
        tokio::join!(self.process.run(call), recovers).0
    }
}

fn kind_of(error: &AcquireError) -> BackendErrorKind {
    if let AcquireError::Backend { source: cause, .. } = error {
        cause.kind()
    } else {
        panic!("{error:?}")
    }
}

#[test]
fn temporary_errors_are_retried() {
    simulate(1, || async {
        let scene = Scene::new().await;
        for error in TEMPORARY {
            let guard = scene.delayed(error, scene.lock.acquire()).await.unwrap();
            scene.delayed(error, guard.extend(3 * SECOND)).await.unwrap();
            assert_eq!(scene.process.run(scene.lock.holders()).await.unwrap().len(), 1);
            scene.delayed(error, guard.release()).await.unwrap();
            assert!(!scene.process.run(scene.lock.is_locked()).await.unwrap(), "{error}");
        }
    });
}

/// The result is an error, and not "busy".
#[test]
fn temporary_error_is_reported_after_the_wait() {
    simulate(1, || async {
        let scene = Scene::new().await;
        for error in TEMPORARY {
            let start = Instant::now();
            let acquiring = scene.lock.acquire_within(3 * SECOND);
            scene.server.start_recording();
            let (acquired, _) = scene.refused(error, acquiring).await;
            let commands = crate::client::count_recorded(&scene.server, &hash_of("acquire"));
            assert_eq!(kind_of(&acquired.unwrap_err()), BackendErrorKind::Server, "{error}");
            assert!((3000 * MS..3010 * MS).contains(&start.elapsed()), "{:?}", start.elapsed());
            assert!((4..=10).contains(&commands), "{commands} calls in 3 s");
            assert_eq!(scene.session.statistics().tracked, 0, "the script has certainly not run");
        }
    });
}

/// The address leads to the former master for a while after a failover.
#[test]
fn replica_is_asked_again_until_the_deadline() {
    const ERROR: &str = "READONLY You can't write against a read only replica.";
    simulate(1, || async {
        let scene = Scene::new().await;
        let guard = scene.delayed(ERROR, scene.lock.acquire()).await.unwrap();
        scene.delayed(ERROR, guard.extend(3 * SECOND)).await.unwrap();
        scene.delayed(ERROR, guard.release()).await.unwrap();

        let guard = scene.process.run(scene.lock.acquire()).await.unwrap();
        scene.delayed(ERROR, async { drop(guard) }).await;
        sleep(SECOND).await;
        assert!(!scene.process.run(scene.lock.is_locked()).await.unwrap());

        let start = Instant::now();
        scene.server.start_recording();
        let (acquired, _) = scene.refused(ERROR, scene.lock.acquire_within(3 * SECOND)).await;
        assert_eq!(kind_of(&acquired.unwrap_err()), BackendErrorKind::ReadOnly);
        assert!((3000 * MS..3010 * MS).contains(&start.elapsed()), "{:?}", start.elapsed());
        // The session also tests its inbox, at most once a second.
        let sent = String::from_utf8_lossy(&scene.server.take_recording()).into_owned();
        let counts = ["{lock}:queue", "HELLO", "PUBLISH"].map(|word| sent.matches(word).count());
        assert!(matches!(counts, [1..=12, 1..=12, 1..=3]), "calls, connections, tests: {counts:?}");
    });
}

#[test]
fn permanent_errors_are_reported_at_once() {
    simulate(1, || async {
        let scene = Scene::new().await;
        for (error, kind) in PERMANENT {
            let start = Instant::now();
            let (acquired, commands) = scene.refused(error, scene.lock.acquire()).await;
            assert_eq!(kind_of(&acquired.unwrap_err()), kind, "{error}");
            assert_eq!(commands, 1, "{error}");
            let guard = scene.process.run(scene.lock.acquire()).await.unwrap();
            let (released, _) = scene.refused(error, guard.release()).await;
            let Err(ReleaseError::Backend { source, .. }) = released else {
                panic!("{released:?}")
            };
            assert_eq!(source.kind(), kind, "{error}");
            assert!(start.elapsed() < 100 * MS, "{error}: {:?}", start.elapsed());
            // The session repeats the release in the background.
            sleep(SECOND).await;
            assert!(!scene.process.run(scene.lock.is_locked()).await.unwrap(), "{error}");
        }
    });
}

/// Calls every method while a right is missing, and again when it is back. Returns the refused calls.
async fn without_right(right: &'static str) -> Refusals {
    let network = Network::new(1);
    let server = network.add_server("server", 1);
    let using = async {
        let session = Session::connect("redis://server/").await.unwrap();
        let everything = Everything::acquire(&session).await;
        server.forbid(Some(right));
        let refusals = everything.use_all().await;
        server.forbid(None);
        // Without ZADD, released permits count as used until the semaphore's key expires.
        sleep(if right == "zadd" { 90 * SECOND } else { LONGEST_LEASE }).await;
        let again = Everything::acquire(&session).await.use_all().await;
        assert_eq!(again, Refusals::new());
        refusals
    };
    Process::new("client", &network).run(Box::pin(using)).await
}

/// If a right is missing, no lock stays held for longer than its lease.
#[test]
fn missing_right_is_reported_and_blocks_no_lock() {
    let mut unnoticed = Vec::new();
    for right in acl::commands().concat() {
        println!("without {right}");
        let command = right.split('|').next().unwrap();
        let refusals = simulate(1, move || without_right(command));
        for (verb, kind) in &refusals {
            let expected = kind.is_none_or(|kind| kind == BackendErrorKind::NoPermission);
            assert!(expected, "{verb}: {kind:?}");
        }
        if refusals.is_empty() {
            unnoticed.push(command);
        }
    }
    // Without these rights, waiters poll instead of receiving messages, and the session can't check its server.
    assert_eq!(unnoticed, ["subscribe", "publish", "pubsub", "info", "wait"]);
}

/// This counts the renewals, extensions and checks of all callers together.
#[test]
fn refused_calls_are_repeated_ten_times_a_second() {
    simulate(1, || async {
        let scene = Scene::new().await;
        let guard = scene.process.run(scene.lock.acquire()).await.unwrap();
        let waiting = (0..20).map(|_| {
            let (process, lock) = (scene.process.clone(), scene.lock.clone());
            tokio::spawn(async move { process.run(lock.acquire_within(10 * SECOND)).await })
        });
        let waiting: Vec<_> = waiting.collect();
        sleep(100 * MS).await;
        let (extended, _) = scene.refused("BUSY later", guard.extend(SECOND)).await;
        assert!(matches!(extended, Err(ExtendError::Backend { .. })), "{extended:?}");
        assert!(guard.is_held());
        let (reason, commands) = scene.refused("BUSY later", guard.lost()).await;
        assert_eq!(reason, LostReason::Unreachable);
        assert!((5..=30).contains(&commands), "{commands} commands in up to 3 s");
        for waiter in waiting {
            waiter.abort();
        }
    });
}

#[test]
#[should_panic(expected = "these faults never fired")]
fn refusal_that_meets_no_call_fails_its_test() {
    simulate(1, || async { Scene::new().await.refused("BUSY later", sleep(SECOND)).await });
}

/// The script may have failed halfway, so the session undoes the acquire.
#[test]
fn script_that_fails_is_cancelled() {
    simulate(1, || async {
        let scene = Scene::new().await;
        let replies = [
            "-ERR user_script:9: something odd script: abc, on @user_script:9.",
            "+OK",
            ":1",
            "*0",
            "_",
            "*1\r\n:1",
            "*4\r\n:1\r\n$1\r\nx\r\n:1\r\n$1\r\n1",
            "*2\r\n:99\r\n:0",
        ];
        for reply in replies {
            scene.server.answer_scripts(Some(reply));
            let error = scene.process.run(scene.lock.acquire()).await.unwrap_err();
            let known = reply.starts_with('-');
            let kind = if known { BackendErrorKind::Server } else { BackendErrorKind::Unsupported };
            assert_eq!(kind_of(&error), kind, "{reply:?}");
            assert_eq!(scene.session.statistics().tracked, 1, "{reply:?}");
            scene.server.answer_scripts(None);
            sleep(2 * SECOND).await;
            assert_eq!(scene.session.statistics().tracked, 0, "{reply:?}");
        }
    });
}

/// If the server does not know a script that it has just received, the call fails instead of trying forever.
#[test]
fn script_is_sent_in_full_once() {
    simulate(1, || async {
        let scene = Scene::new().await;
        let error = "NOSCRIPT No matching script. Please use EVAL.";
        let (acquired, commands) = scene.refused(error, scene.lock.acquire()).await;
        assert_eq!((kind_of(&acquired.unwrap_err()), commands), (BackendErrorKind::Server, 2));
        scene.server.forget_scripts();
        let before = scene.server.commands();
        let guard = scene.process.run(scene.lock.acquire()).await.unwrap();
        assert_eq!(scene.server.commands() - before, 2);
        scene.process.run(guard.release()).await.unwrap();
    });
}

#[test]
fn replica_gets_no_flood_of_connections() {
    simulate(1, || async {
        let scene = Scene::new().await;
        let acquires = (0..400).map(|number| {
            let lock = Mutex::new(&scene.session, number.to_string()).unwrap();
            async move { lock.acquire_within(10 * SECOND).await.unwrap_err() }
        });
        scene.server.start_recording();
        scene.refused("READONLY You can't write", join_all(acquires)).await;
        let recorded = scene.server.take_recording();
        let connections = recorded.windows(5).filter(|word| word == b"HELLO").count();
        assert!((5..=110).contains(&connections), "{connections} connections in 10 s");
    });
}
