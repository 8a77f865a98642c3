//! Guarantees for the command that runs under a lock: status, input, environment and signals.

use std::io::Write;
use std::process::Stdio;

use leasehold_tests::Server;
use leasehold_tests::scene::queued;
use rustix::process::Signal;

use crate::running::Running;
use crate::{ended, leasehold, read};

#[test]
fn exit_status_comes_through() {
    let server = Server::start();
    let status = |command: &[&str]| {
        let (code, _, said) = ended(&server, &[&["lock", "a", "-n", "--"], command].concat());
        (code, said)
    };
    assert_eq!(status(&["true"]), (0, String::new()));
    assert_eq!(status(&["sh", "-c", "exit 7"]), (7, String::new()));
    assert_eq!(status(&["sh", "-c", "kill -KILL $$"]), (128 + 9, String::new()));
    let (code, said) = status(&["/no/such/command"]);
    assert!(code == 127 && said.contains("cannot run /no/such/command"), "{said}");
    assert_eq!(status(&["/"]).0, 126);
    assert_eq!(status(&["true"]).0, 0, "each time it was released");
}

#[test]
fn command_gets_input_name_and_growing_tokens() {
    let server = Server::start();
    let run = |arguments: &[&str]| {
        let script =
            r#"read line; echo "$line $LEASEHOLD_KEY $LEASEHOLD_TTL_MS ${LEASEHOLD_FENCE-none}""#;
        let arguments = [arguments, &["--", "sh", "-c", script]].concat();
        let mut command = leasehold(&server.url(), &arguments);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"hello\n").unwrap();
        let (code, out, _) = read(&child.wait_with_output().unwrap());
        assert_eq!(code, 0, "{out}");
        let (said, token) = out.trim().rsplit_once(' ').unwrap();
        (said.to_owned(), token.parse::<u64>().ok())
    };
    for kind in ["mutex", "fair", "write"] {
        let (said, first) = run(&["lock", "a b", "--ttl", "9s", "--kind", kind]);
        assert_eq!(said, "hello a b 9000");
        let second = run(&["lock", "a b", "--kind", kind]).1;
        assert!(first.is_some() && first < second, "{first:?} {second:?}");
    }
    assert!(run(&["lead", "a b"]).1.is_some());
    for shared in [&["lock", "a b", "--kind", "read"][..], &["semaphore", "a b", "-N", "2"]] {
        assert_eq!(run(shared).1, None, "others may work at the same time");
    }
}

/// A command that prints the signals it receives. It starts nothing after it is ready, because a shell may forget a
/// signal that arrives while it starts a program.
const REPORTS_SIGNALS: &str = "trap 'echo hup' HUP; trap 'echo term; exit 3' TERM
    (trap '' HUP TERM; exec sleep 60 >&-) &
    echo ready; while :; do wait; done";

#[tokio::test]
async fn signals_reach_the_command() {
    let server = Server::start();
    // If the tests run under `nohup`, the command would inherit an ignored SIGHUP.
    let mut command = std::process::Command::new("env");
    command.args(["--default-signal=HUP", crate::PROGRAM, "lock", "a", "--", "sh", "-c"]);
    let mut running = Running::start(command.arg(REPORTS_SIGNALS).env("REDIS_URL", server.url()));
    assert_eq!(running.hear().await.unwrap(), "ready");
    running.signal(Signal::HUP);
    assert_eq!(running.hear().await.unwrap(), "hup");
    running.signal(Signal::TERM);
    assert_eq!(running.hear().await.unwrap(), "term");
    assert_eq!(running.wait().code(), Some(3));
    assert_eq!(ended(&server, &["lock", "a", "-n", "--", "true"]).0, 0, "it was released");
}

#[tokio::test]
async fn nohup_keeps_its_meaning() {
    let server = Server::start();
    let command = leasehold(&server.url(), &["lock", "a", "--", "sh", "-c", REPORTS_SIGNALS]);
    let mut nohup = std::process::Command::new("nohup");
    nohup.arg(command.get_program()).args(command.get_args()).env("REDIS_URL", server.url());
    let mut running = Running::start(&mut nohup);
    assert_eq!(running.hear().await.unwrap(), "ready");
    running.signal(Signal::HUP);
    running.signal(Signal::TERM);
    assert_eq!(running.hear().await.unwrap(), "term", "and no hup before it");
}

#[tokio::test]
async fn signal_ends_the_wait_and_no_command_starts() {
    let server = Server::start();
    let holder = ["lock", "a", "--", "sh", "-c", "echo ready; exec sleep 1000"];
    let mut holder = Running::start(&mut leasehold(&server.url(), &holder));
    assert_eq!(holder.hear().await.unwrap(), "ready");
    let mut waiter =
        Running::start(&mut leasehold(&server.url(), &["lock", "a", "--", "echo", "started"]));
    queued(&server, "a", 1).await;
    waiter.signal(Signal::TERM);
    assert_eq!(waiter.hear().await, None);
    assert_eq!(waiter.wait().code(), Some(128 + 15));
    queued(&server, "a", 0).await;
}
