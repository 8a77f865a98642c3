//! The example `tenant_queue`, as real processes.

use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;

use crate::program::{Program, after};

fn start(server: &Server, line: &str) -> Program {
    Program::start(env!("CARGO_BIN_EXE_tenant_queue"), server, &Vec::from_iter(line.split(' ')))
}

#[tokio::test]
async fn busy_tenant_keeps_its_limit_and_delays_nobody() {
    let server = Server::start();
    // More conversations than the worker has slots. They need four seconds.
    for number in 0..40 {
        start(&server, &format!("submit a chat-{number} {number}")).finish().await;
    }
    start(&server, "submit b chat-0 0").finish().await;
    let worker = start(&server, "work");
    worker.line("finished b/").await;
    let printed = worker.stop(Signal::TERM).await;
    let (before, _) = printed.split_once("started b/").unwrap();
    assert!(after(before, "started a/").len() <= 2, "{printed}");
    let mut running = 0;
    for line in printed.lines() {
        running +=
            i32::from(line.starts_with("started a/")) - i32::from(line.starts_with("finished a/"));
        assert!(running <= 2, "{printed}");
    }
    assert_eq!(running, 0, "the signal lets the running jobs finish");
}

#[tokio::test]
async fn conversation_keeps_its_order_after_an_outage() {
    let server = Server::start();
    server.kill();
    let worker = start(&server, "work");
    worker.line("a worker of the queue").await;
    server.restart();
    for (id, answer) in [(1, "Added\n"), (2, "Added\n"), (1, "Known\n"), (3, "Added\n")] {
        assert_eq!(start(&server, &format!("submit a chat {id}")).finish().await, answer);
    }
    eventually(TIMEOUT, "three jobs", async || after(&worker.printed(), "finished ").len() == 3)
        .await;
    let printed = worker.stop(Signal::INT).await;
    let ids = after(&printed, "started ").into_iter().filter_map(|it| it.split(' ').nth(1));
    assert_eq!(Vec::from_iter(ids), ["1", "2", "3"]);
}
