//! `leasehold job-queue repair` on one server.

mod room;

use std::process::Stdio;

use leasehold::{JobQueue, QueueOptions};
use leasehold_tests::scene::{run_command, session};
use leasehold_tests::{Server, acl, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::job_queue::{fail, read, run};
use crate::resharding::ask;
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

/// Leaves 500 KB free. A healthy repair comes first, so that Redis has loaded most scripts.
fn limit_memory(server: &Server, policy: &str) {
    assert_eq!(
        ["pause q 1h", "pause other 1h", "repair other"].map(|it| run(server, it).0),
        [0; 3]
    );
    let info: redis::InfoDict = ask(server, ("INFO", "memory"));
    let used: u64 = info.get("used_memory").expect("a number");
    ask::<()>(server, ("CONFIG", "SET", "maxmemory", used + 500_000));
    ask::<()>(server, ("CONFIG", "SET", "maxmemory-policy", policy));
}

#[tokio::test]
async fn full_server_refuses_a_repair_until_evictions_end() {
    for remedy in [
        ("maxmemory-policy", "noeviction"),
        ("maxmemory-policy", "volatile-lru"),
        ("maxmemory", "8mb"),
        ("maxmemory", "0"),
    ] {
        let server = Server::start();
        strand(&server, "q", 20).await;
        limit_memory(&server, "allkeys-lru");
        server.reset_stats().await;
        let (code, _, said) = ended(&server, &["job-queue", "repair", "q"]);
        assert!(code == 1 && said.contains("noeviction"), "{said}");
        assert_eq!(server.command_calls().await.of(&["hset", "zadd"]), 0);
        assert_eq!(run(&server, "repair other").0, 0, "a healthy queue needs no room");
        ask::<()>(&server, ("CONFIG", "SET", remedy));
        assert_eq!(run(&server, "repair q"), (0, "brought back 20 jobs\n".into()));
    }
}

#[tokio::test]
async fn cache_counts_as_room_but_jobs_do_not() {
    let server = Server::start();
    let queue = strand(&server, "q", 20).await;
    for _ in 0..40 {
        queue.push("b", vec![0; 100_000]).await.unwrap();
    }
    limit_memory(&server, "allkeys-lfu");
    assert_eq!(run(&server, "repair q").0, 1);
    ask::<()>(&server, ("CONFIG", "SET", "maxmemory", 0));
    queue.clear("b").await.unwrap(); // Reading large jobs could cause a real eviction.
    ask::<()>(&server, ("SETRANGE", "cache", 4_000_000, "x"));
    limit_memory(&server, "allkeys-lfu");
    assert_eq!(run(&server, "repair q"), (0, "brought back 20 jobs\n".into()));
}

/// Most of their memory is in Redis's tables, which `INFO` counts as overhead.
#[tokio::test]
async fn small_cache_keys_count_as_room() {
    let server = Server::start();
    let fill = "for i = 1, 40000 do redis.call('SETEX', i, 3600, 1) end";
    ask::<()>(&server, ("EVAL", fill, 0));
    strand(&server, "q", 1000).await;
    limit_memory(&server, "allkeys-lfu");
    assert_eq!(run(&server, "repair q"), (0, "brought back 1000 jobs\n".into()));
}

/// Valkey's default is 10 MB.
#[tokio::test]
async fn unfilled_replication_backlog_is_no_room() {
    let server = Server::builder().arg("--repl-backlog-size", "10mb").start();
    let replica = Server::start();
    ask::<()>(&replica, ("REPLICAOF", "127.0.0.1", server.addr().port()));
    let has_backlog = async || ask::<String>(&server, "INFO").contains("repl_backlog_active:1");
    eventually(PATIENCE, "the replica connects", has_backlog).await;
    strand(&server, "q", 20).await;
    ask::<()>(&server, ("SETRANGE", "cache", 4_000_000, "x"));
    limit_memory(&server, "allkeys-lfu");
    assert_eq!(run(&server, "repair q").0, 1);
    ask::<()>(&server, ("CONFIG", "SET", "maxmemory", "20mb"));
    assert_eq!(run(&server, "repair q"), (0, "brought back 20 jobs\n".into()));
}

#[tokio::test]
async fn room_is_checked_only_with_both_permissions() {
    for (rules, expected) in [("+memory|usage", 1), ("+info", 0), ("-info +memory|usage", 0)] {
        let server = Server::start();
        strand(&server, "q", 20).await;
        acl::user(&server, "app", "").await;
        for rule in rules.split(' ').chain(["+hscan"]) {
            acl::change(&server, "app", rule).await;
        }
        limit_memory(&server, "allkeys-lru");
        let (code, _, said) = sh(&acl::url(&server, "app"), "leasehold job-queue repair q").await;
        assert_eq!(code, expected, "{rules}: {said}");
    }
}

#[tokio::test]
async fn resume_warns_only_of_a_damaged_queue() {
    let server = Server::start();
    strand(&server, "q", 1).await;
    run(&server, "pause q 1h");
    let (code, _, said) = ended(&server, &["job-queue", "resume", "q"]);
    assert!(code == 0 && said.contains("counts as damaged"), "{said}");
    assert_eq!(["pause q 1h", "repair q"].map(|it| run(&server, it).0), [0; 2]);
    assert_eq!(ended(&server, &["job-queue", "resume", "q"]).2, "");
}
