//! The examples that end by themselves. Those that share data between processes run in two at once.

use std::time::Duration;

use leasehold::redis::AsyncCommands;
use leasehold::{Latch, LatchOptions, LockOptions, Mutex, RwLock, Semaphore};
use leasehold_tests::scene::{hash_of, keys_left, session};
use leasehold_tests::{FaultProxy, Pick, Server};

use crate::program::{Program, after};

async fn run(path: &str, server: &Server) -> String {
    Program::start(path, server, &[]).finish().await
}

/// The output of one process, followed by that of the other.
async fn run_two(path: &str, server: &Server) -> String {
    let (one, other) = tokio::join!(run(path, server), run(path, server));
    one + &other
}

#[tokio::test]
async fn quickstart_releases_its_lock() {
    let server = Server::start();
    let printed = run(env!("CARGO_BIN_EXE_quickstart"), &server).await;
    assert!(printed.starts_with("invoice 42 sent under token "), "{printed}");
    assert_eq!(keys_left(&server).await, [""; 0]);
}

#[tokio::test]
async fn fenced_write_refuses_the_stalled_worker() {
    let server = Server::start();
    let printed = run(env!("CARGO_BIN_EXE_fenced_write"), &server).await;
    assert!(printed.contains("wakes up: write refused"), "{printed}");
    let balance = server.connection().await.hget("example:account", "balance").await;
    assert_eq!(balance, Ok(10));
}

#[tokio::test]
async fn api_limit_uses_only_the_free_permits() {
    let server = Server::start();
    let permits = Semaphore::new(&session(&server.url()).await, "geocoding-api", 4).unwrap();
    let _ours = permits.acquire().await.unwrap();
    let printed = run(env!("CARGO_BIN_EXE_api_limit"), &server).await;
    let running: Vec<u32> =
        printed.lines().map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
    assert_eq!((running.len(), running.iter().max()), (12, Some(&3)), "{printed}");
    assert_eq!(permits.usage().await.unwrap().available(), 3);
}

#[tokio::test]
async fn job_queue_keeps_the_order_of_each_account() {
    let server = Server::start();
    let printed = run(env!("CARGO_BIN_EXE_job_queue"), &server).await;
    for account in ["account:1: ", "account:2: "] {
        let lines = after(&printed, account).into_iter();
        let (jobs, tokens): (Vec<_>, Vec<_>) =
            lines.filter_map(|line| line.split_once(" is done, under token ")).unzip();
        assert_eq!(jobs, ["open", "deposit", "withdraw"], "{printed}");
        assert!(tokens.is_sorted_by(|one, next| one < next), "{printed}");
    }
    assert_eq!(keys_left(&server).await, [""; 0]);
}

/// The program fails if a reader sees parts of two versions.
#[tokio::test]
async fn config_reload_shows_only_complete_versions() {
    let printed = run_two(env!("CARGO_BIN_EXE_config_reload"), &Server::start()).await;
    let mut published = after(&printed, "version ");
    published.sort_unstable();
    assert_eq!(published, [1, 2, 3, 4, 5, 6].map(|number| format!("{number} is published")));
    let readers = after(&printed, "reader ");
    assert_eq!(readers.len(), 8, "{printed}");
    assert!(readers.iter().any(|saw| saw.contains(", ")), "reads and writes alternate: {printed}");
}

/// The test stands for processes that have died. Their leases outlast the default wait.
#[tokio::test]
async fn next_run_recovers_from_a_crash() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let dead = LockOptions::default().fixed(Duration::from_secs(7));
    let config = RwLock::with_options(&session, "config", dead.clone()).unwrap();
    let archive = Mutex::with_options(&session, "archive", dead).unwrap();
    let _guards = (config.write().acquire().await.unwrap(), archive.acquire().await.unwrap());
    let () = server.connection().await.set("example:routes", 1).await.unwrap();
    let (reloaded, exported) = tokio::join!(
        run(env!("CARGO_BIN_EXE_config_reload"), &server),
        run(env!("CARGO_BIN_EXE_blocking"), &server)
    );
    assert!(reloaded.contains("version 4 is published"), "{reloaded}");
    assert_eq!(exported.matches("the export ends").count(), 3, "{exported}");
}

#[tokio::test]
async fn fan_in_reports_after_the_last_shard() {
    let printed = run(env!("CARGO_BIN_EXE_fan_in"), &Server::start()).await;
    let (before, _) = printed.split_once("the report begins").expect(&printed);
    assert!((1..=4).all(|shard| before.contains(&format!("{shard} is imported"))), "{printed}");
    assert_eq!(printed.matches("shard 1 is imported").count(), 2, "{printed}");
    assert_eq!(printed.matches("was the last").count(), 1, "{printed}");
}

#[tokio::test]
async fn second_fan_in_repeats_a_count_without_a_reply() {
    let server = Server::start();
    run(env!("CARGO_BIN_EXE_fan_in"), &server).await;
    let proxy = FaultProxy::to(&server);
    proxy.drop_replies(Pick::every(1).containing("shard-4"));
    let program = Program::start_at(env!("CARGO_BIN_EXE_fan_in"), proxy.url(), &[]);
    program.line("retrying the count of shard 4").await;
    proxy.drop_replies(Pick::none());
    let printed = program.finish().await;
    assert!(printed.find("shard 4 is imported") < printed.find("the report begins"), "{printed}");
    assert_eq!(printed.matches("was the last").count(), 1, "{printed}");
}

#[tokio::test]
async fn failed_release_does_not_fail_finished_work() {
    let server = Server::start();
    let mutex = hash_of("release");
    let script =
        leasehold_lua::semaphore::SCRIPTS.iter().find(|it| it.name() == "semaphore/release");
    let script = leasehold::redis::Script::new(script.unwrap().source());
    for (path, release) in [
        (env!("CARGO_BIN_EXE_api_limit"), script.get_hash()),
        (env!("CARGO_BIN_EXE_blocking"), &mutex),
        (env!("CARGO_BIN_EXE_fenced_write"), &mutex),
        (env!("CARGO_BIN_EXE_job_queue"), &mutex),
        (env!("CARGO_BIN_EXE_quickstart"), &mutex),
        (env!("CARGO_BIN_EXE_transfer"), &mutex),
        (env!("CARGO_BIN_EXE_unit_test"), &mutex),
    ] {
        run(path, &server).await;
        let proxy = FaultProxy::to(&server);
        proxy.replace_replies(Pick::next(1).containing(release), "-ERR not now");
        let printed = Program::start_at(path, proxy.url(), &[]).finish().await;
        assert!(!printed.contains("a job has failed"), "{printed}");
    }
}

#[tokio::test]
async fn transfers_neither_deadlock_nor_lose_money() {
    let server = Server::start();
    let printed = run_two(env!("CARGO_BIN_EXE_transfer"), &server).await;
    assert_eq!(printed.matches(": declined").count(), 2, "{printed}");
    let balances = server.connection().await.mget(&["example:a", "example:b", "example:c"]).await;
    assert_eq!(balances, Ok((104, 72, 124)), "{printed}");
}

#[tokio::test]
async fn cache_entry_is_computed_once_for_all_processes() {
    let server = Server::start();
    let printed = run_two(env!("CARGO_BIN_EXE_cache_fill"), &server).await;
    assert_eq!(printed.matches("computing").count(), 1, "{printed}");
    let entry: String = server.connection().await.get("example:bestsellers").await.unwrap();
    let results = after(&printed, "1000 callers went on ");
    assert!(
        results.len() == 2 && results.iter().all(|it| it.ends_with(&format!("[{entry:?}]"))),
        "{printed}"
    );
}

/// The test stands for a process that has armed the latch and died.
#[tokio::test]
async fn cache_entry_is_computed_after_a_crash() {
    let server = Server::start();
    let options = LatchOptions::default().expires_after(Duration::from_secs(1));
    let latch = Latch::with_options(&session(&server.url()).await, "example:bestsellers", options);
    assert!(latch.unwrap().arm(1).await.unwrap());
    let printed = run(env!("CARGO_BIN_EXE_cache_fill"), &server).await;
    assert_eq!(printed.matches("computing").count(), 1, "{printed}");
}

#[tokio::test]
async fn blocking_threads_take_turns() {
    let server = Server::start();
    let printed = run(env!("CARGO_BIN_EXE_blocking"), &server).await;
    for table in ["orders", "invoices", "customers"] {
        let undisturbed = format!("{table}: the export begins\n{table}: the export ends\n");
        assert!(printed.contains(&undisturbed), "{printed}");
    }
    assert_eq!(keys_left(&server).await, [""; 0]);
}

#[tokio::test]
async fn program_with_unit_tests_runs_on_redis() {
    let printed = run(env!("CARGO_BIN_EXE_unit_test"), &Server::start()).await;
    assert_eq!(printed, "deleting old carts\nDone\n");
}
