//! A command that waits for a lock that an enclosing command holds.

use leasehold_tests::Server;

use crate::running::Running;
use crate::{PROGRAM, ended, leasehold};

const WARNING: &str = "deadlock";

#[tokio::test]
async fn waiting_for_an_enclosing_command_warns_at_once() {
    for levels in [
        &["lock x", "lock x"][..],
        &["lock x", "lock y", "lead x"],
        &["lock x --kind read", "lock x --kind write"],
        &["semaphore x -N 2"; 3],
    ] {
        let server = Server::start();
        let inner: Vec<_> = levels[1..].iter().map(|level| format!("\"$0\" {level} --")).collect();
        let script = format!("exec {} true 2>&1", inner.join(" "));
        let outer: Vec<_> =
            levels[0].split(' ').chain(["--", "sh", "-c", &script, PROGRAM]).collect();
        let mut running = Running::start(&mut leasehold(&server.url(), &outer));
        let said = running.hear().await.unwrap();
        println!("{said}");
        assert!(said.contains(WARNING) && !running.has_ended(), "{levels:?}");
    }
}

#[tokio::test]
async fn waiting_for_another_process_does_not_warn() {
    for (outer, inner) in
        [("lock x --kind fair", "lock x"), ("semaphore x -N 2", "semaphore x -N 2")]
    {
        let server = Server::start();
        let other: Vec<_> = inner.split(' ').chain(["-c", "echo ready; exec sleep 1000"]).collect();
        let mut other = Running::start(&mut leasehold(&server.url(), &other));
        assert_eq!(other.hear().await.unwrap(), "ready");
        let nested = outer.split(' ').chain(["--", PROGRAM]).chain(inner.split(' '));
        let (code, _, said) =
            ended(&server, &nested.chain(["-w", "1", "true"]).collect::<Vec<_>>());
        assert!(code == 75 && !said.contains(WARNING), "{code} {said}");
    }
}

#[tokio::test]
async fn waiting_behind_a_request_for_enclosing_permits_warns() {
    let server = Server::start();
    let script = r#"LEASEHOLD_TRACES= "$0" semaphore x -N 2 --permits 2 true &
        until "$0" ls x -o json | grep -q '"waiting": *1'; do sleep 0.05; done
        "$0" semaphore x -N 2 true 2>&1"#;
    let outer = ["semaphore", "x", "-N", "2", "--", "sh", "-c", script, PROGRAM];
    let mut running = Running::start(&mut leasehold(&server.url(), &outer));
    assert!(running.hear().await.unwrap().contains(WARNING));
}
