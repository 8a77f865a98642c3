//! The guide's scripts for a latch, and counts that fail after their program has succeeded.

use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::{FaultProxy, Pick, Server, eventually};

use crate::ended;
use crate::snippets::{sh, snippet, succeeds};

/// The script of the guide that calls this program, which gets this body.
fn script(variables: &str, program: &str, body: &str) -> String {
    let script = snippet("command_line", &format!("./{program}"));
    format!("export {variables}\necho '#!/bin/sh\n{body}' >{program}\nchmod +x {program}\n{script}")
}

fn worker(run: u32, shard: &str, body: &str) -> String {
    script(&format!("RUN={run} SHARD={shard}"), "import", body)
}

fn publisher(run: u32) -> String {
    script(&format!("RUN={run}"), "publish", "echo published")
}

#[tokio::test]
async fn each_run_waits_for_its_own_shards() {
    let server = Server::start();
    let url = server.url();
    for run in [1, 2] {
        for (shard, code) in [("a", 0), ("a", 0), ("b", 0), ("c", 5)] {
            assert_eq!(sh(&url, &worker(run, shard, &format!("exit {code}"))).await.0, code);
        }
        assert_eq!(sh(&url, &publisher(run).replace("--wait 1h", "--wait 0")).await.0, 75);
        succeeds(&url, &worker(run, "c", "true")).await;
        assert_eq!(succeeds(&url, &publisher(run)).await, "published\n");
    }
    assert_ne!(sh(&url, &script("SHARD=a", "import", "true")).await.0, 0);
}

#[tokio::test]
async fn count_and_wait_survive_a_restart() {
    // With `everysec`, Redis postpones its writes while the disk is busy, and a kill loses them.
    let server = Server::builder().arg("--appendonly", "yes").arg("--appendfsync", "no").start();
    let url = server.url();
    for shard in ["a", "b"] {
        succeeds(&url, &worker(1, shard, "true")).await;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    // The script sleeps only after a failed count.
    let note_retry =
        format!("sleep() {{ echo >{}; command sleep \"$1\"; }}", file.path().display());
    let last = worker(1, "c", &format!("echo imported; kill -9 {}", server.pid()));
    let working = async {
        let is_awaited = async || server.keys().await.iter().any(|it| it.ends_with(b":waiters"));
        eventually(TIMEOUT, "the publisher waits", is_awaited).await;
        succeeds(&url, &format!("{note_retry}\n{last}")).await
    };
    let restart = async {
        let has_failed = async || !std::fs::read(&file).unwrap().is_empty();
        eventually(3 * TIMEOUT, "a count fails", has_failed).await;
        server.restart();
    };
    let publisher = publisher(1);
    let (published, imported, ()) = tokio::join!(succeeds(&url, &publisher), working, restart);
    assert_eq!([imported, published], ["imported\n", "published\n"]);
}

#[tokio::test]
async fn retries_end_at_a_mistake_or_the_deadline() {
    let server = Server::start();
    let (code, _, said) =
        sh(&server.url(), &worker(1, "a", "leasehold latch reset import:1")).await;
    assert_eq!((code, said.lines().count()), (1, 1), "{said}");

    let fast_clock = "now=0; date() { echo $now; }; sleep() { now=$((now + 150)); }\n";
    let worker = worker(2, "a", &format!("kill -9 {}", server.pid()));
    let (code, _, said) = sh(&server.url(), &(fast_clock.to_owned() + &worker)).await;
    assert_eq!((code, said.lines().count()), (1, 3), "{said}");
}

#[tokio::test]
async fn failed_count_says_how_to_repeat_it() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let count =
        async |rest| sh(proxy.url(), &format!("leasehold latch count-down batch {rest}")).await;
    let (code, _, said) = count("--keep-alive -- true").await;
    assert!(code == 75 && said.contains("and --keep-alive, once the latch is armed"), "{said}");
    assert!(!count("").await.2.contains("succeeded"));

    assert_eq!(ended(&server, &["latch", "arm", "batch", "2"]).0, 0);
    proxy.drop_replies(Pick::every(1).containing("shard-a"));
    let (code, _, said) = count("--job shard-a -- true").await;
    assert!(code == 69 && said.contains("the command has succeeded"), "{said}");
    assert!(said.contains("repeat this call without the command\n"), "{said}");
    proxy.drop_replies(Pick::none());
    assert_eq!(count("--job shard-a").await.0, 0);
    assert_eq!(ended(&server, &["latch", "wait", "batch", "-w", "0"]).0, 75, "it counts once");

    let script = leasehold_lua::latch::SCRIPTS.iter().find(|it| it.name().ends_with("count_down"));
    let script = leasehold::redis::Script::new(script.unwrap().source());
    proxy.drop_replies(Pick::every(1).containing(script.get_hash()));
    let (code, _, said) = count("-- true").await;
    assert!(code == 69 && said.contains("it can count twice"), "{said}");
}

#[test]
fn invalid_job_is_refused_before_the_program_runs() {
    let arguments = ["latch", "count-down", "a", "--job", "", "--", "echo", "ran"];
    let (code, out, _) = ended(&Server::start(), &arguments);
    assert_eq!((code, &*out), (64, ""));
}
