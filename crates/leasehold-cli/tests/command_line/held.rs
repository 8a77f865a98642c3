//! The commands `lock`, `semaphore` and `latch`, and wrong arguments.

use leasehold_tests::Server;

use crate::running::Running;
use crate::{ended, leasehold};

const HOLD: [&str; 4] = ["--", "sh", "-c", "echo ready; exec sleep 1000"];

async fn holding(server: &Server, arguments: &[&str]) -> Running {
    let mut running =
        Running::start(&mut leasehold(&server.url(), &[arguments, &HOLD[..]].concat()));
    assert_eq!(running.hear().await.as_deref(), Some("ready"));
    running
}

#[tokio::test]
async fn busy_lock_starts_no_command() {
    let server = Server::start();
    let _holder = holding(&server, &["lock", "a", "--label", "nightly"]).await;
    let refused = |options: &[&str]| {
        ended(&server, &[&["lock", "a"], options, &["--", "echo", "started"]].concat())
    };
    let (code, out, said) = refused(&["-n"]);
    assert!(code == 75 && out.is_empty() && said.contains("is busy"), "{said}");
    let (code, out, said) = refused(&["--wait", "50ms"]);
    assert!(code == 75 && out.is_empty() && said.contains("held by nightly on "), "{said}");
    assert_eq!(refused(&["-n", "-E", "0"]).0, 0, "-E sets the exit code");
    assert_eq!(ended(&server, &["lock", "b", "-n", "--", "true"]).0, 0, "another lock is free");
}

#[test]
fn quick_job_runs_once_with_at_least() {
    let server = Server::start();
    let job = ["lock", "a", "-n", "--at-least", "60s", "--", "echo", "started"];
    assert_eq!([ended(&server, &job).0, ended(&server, &job).0], [0, 75]);
}

#[tokio::test]
async fn semaphore_admits_as_many_as_its_limit() {
    let server = Server::start();
    let _one = holding(&server, &["semaphore", "a", "-N", "3"]).await;
    let _two = holding(&server, &["semaphore", "a", "-N", "3", "--permits", "2"]).await;
    assert_eq!(ended(&server, &["semaphore", "a", "-N", "3", "-n", "--", "true"]).0, 75);
    let too_many = ["semaphore", "a", "-N", "9", "--permits", "4", "-n", "--", "true"];
    let (code, _, said) = ended(&server, &too_many);
    assert!(code == 78 && said.contains("keeps its limit of 3"), "{said}");
}

#[tokio::test]
async fn lowest_limit_applies_while_others_run() {
    let server = Server::start();
    let _one = holding(&server, &["semaphore", "a", "-N", "3"]).await;
    let lower = ["semaphore", "a", "-N", "1", "-n", "--", "true"];
    assert_eq!(ended(&server, &lower).0, 75);
}

#[test]
fn latch_opens_after_its_jobs_have_succeeded() {
    let server = Server::start();
    let latch = |arguments: &[&str]| ended(&server, &[&["latch"], arguments].concat());
    assert_eq!(latch(&["wait", "a", "-w", "0s"]).0, 75, "not armed");
    assert_eq!(latch(&["arm", "a", "2"]).0, 0);
    assert_eq!(latch(&["count-down", "a", "--", "sh", "-c", "exit 5"]).0, 5, "does not count");
    for job in ["one", "one", "two"] {
        assert_eq!(latch(&["wait", "a", "-w", "0s"]).0, 75, "closed before {job}");
        assert_eq!(latch(&["count-down", "a", "--job", job, "--", "true"]).0, 0);
    }
    let (code, out, _) = latch(&["wait", "a", "--", "echo", "open"]);
    assert_eq!((code, &*out), (0, "open\n"));
    assert_eq!(latch(&["reset", "a"]).0, 0);
    assert_eq!(latch(&["wait", "a", "-w", "0s"]).0, 75);
}

#[test]
fn latch_serves_empty_batches_and_long_jobs() {
    let server = Server::start();
    let latch = |arguments: &[&str]| ended(&server, &[&["latch"], arguments].concat()).0;
    assert!(ended(&server, &["latch", "arm", "empty", "0"]).2.contains("needs --allow-empty"));
    assert_eq!(latch(&["arm", "empty", "0", "--allow-empty"]), 0);
    assert_eq!(latch(&["wait", "empty", "-w", "0s"]), 0);
    assert_eq!(latch(&["arm", "long", "1", "--expires", "3s"]), 0);
    assert_eq!(latch(&["count-down", "long", "--keep-alive", "--", "sleep", "3.2"]), 0);
}

#[tokio::test]
async fn wrong_arguments_send_nothing() {
    let server = Server::start();
    server.reset_stats().await;
    let command = ["--", "echo", "started"];
    for wrong in [
        &["lock", "a", "--wiat", "1", "echo", "started"][..],
        &[&["lock", ""], &command[..]].concat(),
        &[&["lock", "a", "--ttl", "0s"], &command[..]].concat(),
        &[&["lock", "a", "--ttl", "1 apple"], &command[..]].concat(),
        &[&["lock", "a", "--grace", "20s", "--ttl", "30s"], &command[..]].concat(),
        &[&["lock", "a", "-n", "--wait", "1s"], &command[..]].concat(),
        &[&["lock", "a", "--max-hold", "1s", "--ttl", "30s"], &command[..]].concat(),
        &[&["semaphore", "a", "-N", "0"], &command[..]].concat(),
        &["latch", "arm", "a", "0"],
        &["force-release", "a"],
        &["inspect", ""],
        &["nonsense"],
    ] {
        let (code, out, said) = ended(&server, wrong);
        assert!(code == 64 && out.is_empty() && !said.is_empty(), "{wrong:?}: {code} {said}");
    }
    // `command_calls` opens a connection, which sends HELLO. There was no other connection.
    assert_eq!(server.command_calls().await.of(&["hello"]), 1);
}
