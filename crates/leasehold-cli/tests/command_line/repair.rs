//! `leasehold job-queue repair` on one server.

use std::process::Stdio;

use leasehold::{JobQueue, QueueOptions};
use leasehold_tests::scene::{run_command, session};
use leasehold_tests::{Server, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::job_queue::{fail, read, run};
use crate::running::PATIENCE;
use crate::snippets::{sh, snippet};
use crate::{ended, leasehold};

async fn strand(server: &Server, name: &str, count: u32) -> JobQueue {
    let queue = JobQueue::new(&session(&server.url()).await, name).expect("valid");
    for _ in 0..count {
        queue.push("a", "").await.expect("room");
    }
    run_command(server, &["DEL", &format!("lh1:queue:{{{name}}}")]).await;
    queue.on_error(|_| {})
}

#[tokio::test]
async fn steps_of_the_guide_bring_jobs_back() {
    let server = Server::start();
    let queue = strand(&server, "webhooks", 250).await;
    let (code, out, said) = sh(&server.url(), &snippet("queue_repair", "job-queue repair")).await;
    assert!(code == 0 && out.contains("brought back 250 jobs"), "{out}{said}");
    assert!(said.contains("seven days"), "{said}");
    let status = queue.status().await.unwrap();
    assert_eq!((status.jobs, status.is_damaged, status.resumes_in), (250, false, None));
}

#[tokio::test]
async fn repair_needs_a_pause_and_names_unblocked_keys() {
    let server = Server::start();
    strand(&server, "q", 1).await;
    fail(&server, QueueOptions::default(), &["a", "b"], b"").await;
    assert_eq!(
        ["repair q", "repair q --from a:1", "pause q 1h"].map(|it| run(&server, it).0),
        [1, 64, 0]
    );
    let expected =
        json!({"version": 1, "changed": 1, "lost": 0, "unblocked_keys": ["a"], "damaged": false});
    assert_eq!(read(&server, "repair q"), expected);
    assert_eq!(run(&server, "repair q"), (0, "brought back 0 jobs\n".into()));
}

#[tokio::test]
async fn stopped_repair_says_so_and_frees_its_lock() {
    let server = Server::start();
    let queue = strand(&server, "q", 1).await;
    queue.push("a", "").await.unwrap();
    let first = || read(&server, "keys q")["jobs"][0].take();
    let (begun, mut has_begun) = tokio::sync::mpsc::unbounded_channel();
    let hang = async move |_| {
        begun.send(())?;
        std::future::pending().await
    };
    tokio::select! {
        _ = queue.work(1, hang) => {}
        _ = has_begun.recv() => {}
    }
    assert_eq!(first()["abandoned"], false);
    run(&server, "pause q 1h");
    let mut command = leasehold(&server.url(), &["job-queue", "repair", "q"]);
    let repair = command.stderr(Stdio::piped()).spawn().unwrap();
    eventually(PATIENCE, "it has its lock", async || ended(&server, &["ls"]).1.contains("repair"))
        .await;
    assert_eq!(run(&server, "repair q").0, 75);
    kill_process(Pid::from_child(&repair), Signal::TERM).unwrap();
    let (code, _, said) = crate::read(&repair.wait_with_output().unwrap());
    assert!(code == 143 && said.contains("repeat it before you resume"), "{said}");

    // This thread is blocked from here on, so the worker is as good as dead.
    redis::cmd("DEL").arg("lh1:fair:{q}=a").exec(&mut server.client()).unwrap();
    assert_eq!([&first()["state"], &first()["abandoned"]], [&json!("running"), &json!(true)]);
    assert!(run(&server, "keys q").1.contains("running (abandoned)"));
    assert_eq!(run(&server, "repair q"), (0, "brought back 1 job\n".into()));
}
