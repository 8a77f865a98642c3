//! The commands of the guide's `queue_repair.md`, and whole listings. Each list is longer than a page.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, QueueOptions};
use leasehold_tests::scene::{run_command, session};
use leasehold_tests::{Server, eventually};
use serde_json::Value;

use crate::running::PATIENCE;
use crate::snippets::{page, sh, snippet, snippets, succeeds};

fn payload(id: u32) -> Vec<u8> {
    [b"\0\xff", id.to_string().as_bytes(), b"\n"].concat()
}

/// `acme` has the dead letters 0 to 149, and the jobs 150 to 399, of which the first is blocked. 150 other keys are blocked too.
async fn stage(server: &Server) -> JobQueue {
    for (options, ids, others) in [
        (QueueOptions::default().dead_letters(), 0..150, 0),
        (QueueOptions::default(), 150..400, 150),
    ] {
        let session = session(&server.url()).await;
        let queue =
            JobQueue::with_options(&session, "webhooks", options).expect("valid").on_error(|_| {});
        for id in ids {
            queue.push_once("acme", &id.to_string(), payload(id)).await.expect("room");
        }
        join_all((0..others).map(async |key| queue.push(&format!("-h{key}"), "").await)).await;
        let is_stuck = async || queue.status().await.is_ok_and(|it| it.keys == it.blocked_keys);
        tokio::select! {
            _ = queue.work(16, async |_| Err(Failure::permanent("gone"))) => {}
            _ = eventually(PATIENCE, "all jobs fail", is_stuck) => {}
        }
        session.drain(PATIENCE).await.expect("a drain");
    }
    JobQueue::new(&session(&server.url()).await, "webhooks").expect("valid").on_error(|_| {})
}

/// A new snippet fails this test until it has one of its own.
#[test]
fn every_snippet_is_known_to_a_test() {
    for (page, marks) in [
        ("job_queues", &[][..]),
        ("queue_recipes", &[]),
        ("queue_servers", &[]),
        ("queue_partitions", &["10m", "7d", "dead_letters"]),
        ("queue_moves", &[]),
        (
            "queue_repair",
            &[
                "--sort",
                "--dead",
                "purge",
                "--suspects",
                "jq",
                "job-queue push",
                "job-queue repair",
            ],
        ),
    ] {
        assert_eq!(snippets(page), Vec::from_iter(marks.iter().map(|mark| snippet(page, mark))));
    }
}

#[tokio::test]
async fn each_command_does_what_its_comment_says() {
    let server = Server::start();
    stage(&server).await;
    run_command(&server, &["SAVE"]).await;
    let lines = ["--sort", "--dead"].map(|mark| snippet("queue_repair", mark)).concat();
    // A text of the output, how many lines have it, and whether the listing is cut short.
    let expected = [
        ("webhooks  400", 1, false),
        ("blocked", 100, true),
        ("acme", 1, true),
        ("webhooks/", 0, false),
        ("blocked", 100, true),
        ("acme", 250, false),
        ("retried 151 jobs", 1, false),
        ("deleted 1 job", 1, false),
        ("deleted 150 jobs", 1, false),
        ("deleted 250 jobs", 1, false),
    ];
    assert_eq!(lines.lines().count(), expected.len());
    for (line, (text, count, is_cut)) in lines.lines().zip(expected) {
        server.restart();
        let (code, out, said) = sh(&server.url(), &format!("ID=150\n{line}")).await;
        assert_eq!(
            (code, out.matches(text).count(), said.contains("--all")),
            (0, count, is_cut),
            "{line}: {said}"
        );
    }
}

#[tokio::test]
async fn all_suspects_are_released() {
    let server = Server::start();
    stage(&server).await;
    let crash_twice = "for _, key in ipairs(redis.call('HKEYS', KEYS[1])) do
        local entry = redis.call('HGET', KEYS[1], key):gsub('^blocked(.*) 0 0\\n', 'ready%1 2 0\\n')
        redis.call('HSET', KEYS[1], key, entry) end";
    run_command(&server, &["EVAL", crash_twice, "1", "lh1:queue:{webhooks}"]).await;
    assert_eq!(
        succeeds(&server.url(), &snippet("queue_repair", "--suspects")).await,
        "released 151 jobs\n"
    );
}

#[tokio::test]
#[ignore = "needs jq"]
async fn export_finds_any_job_or_fails() {
    let server = Server::start();
    let queue = stage(&server).await;
    let [export, push] = ["jq", "job-queue push"].map(|mark| snippet("queue_repair", mark));
    for id in [149, 150, 399, 400] {
        server.flushall().await;
        stage(&server).await;
        let script = format!(
            "ID={id}; echo stale >payload\n{export}echo $?\nleasehold job-queue clear webhooks acme\n{push}"
        );
        let (code, out, said) = sh(&server.url(), &script).await;
        let pushed = queue.first_job("acme").await.unwrap().map(|job| job.payload);
        assert_eq!(pushed, (id < 400).then(|| payload(id)), "{said}");
        assert_eq!([code == 0, out.starts_with('0'), said.is_empty()], [id < 400; 3], "{said}");
    }
}

#[tokio::test]
async fn purge_spares_dead_letters_and_ends_beside_a_producer() {
    let server = Server::start();
    succeeds(&server.url(), &snippet("queue_repair", "purge")).await;
    let queue = stage(&server).await;
    for (line, code) in
        [("purge webhooks --yes", 1), ("pause webhooks 1h", 0), ("purge webhooks", 64)]
    {
        assert_eq!(sh(&server.url(), &format!("leasehold job-queue {line}")).await.0, code);
    }
    assert_eq!(queue.status().await.unwrap().jobs, 400);
    let produce = async {
        for round in 0..u32::MAX {
            join_all((0..200).map(async |key| queue.push(&format!("{round}.{key}"), "").await))
                .await;
        }
    };
    let (url, script) = (server.url(), snippet("queue_repair", "purge"));
    tokio::select! {
        () = produce => {}
        ended = tokio::time::timeout(PATIENCE, succeeds(&url, &script)) => drop(ended.unwrap()),
    }
    let status = queue.status().await.unwrap();
    assert_eq!((status.blocked_keys, status.dead_letters, status.is_damaged), (0, 150, false));
    assert_eq!((queue.first_job("acme").await.unwrap(), status.resumes_in), (None, None));
}

#[tokio::test]
async fn purge_of_a_damaged_queue_resumes_nothing() {
    let server = Server::start();
    let queue = JobQueue::new(&session(&server.url()).await, "webhooks").unwrap();
    queue.push("acme", "bad").await.unwrap();
    redis::cmd("DEL").arg("lh1:queue:{webhooks}:oldest").exec(&mut server.client()).unwrap();
    let script = snippet("queue_repair", "purge");
    let (code, _, said) = sh(&server.url(), &script).await;
    assert!(code == 1 && said.contains("repair it"), "{said}");
    assert!(queue.status().await.unwrap().resumes_in.is_some());
    queue.repair(|_| {}).await.unwrap();
    succeeds(&server.url(), &script).await;
    assert_eq!(queue.status().await.unwrap(), Default::default());
}

#[tokio::test]
async fn steps_for_a_hung_job_and_their_hint_work_for_any_key() {
    const KEY: &str = "-h';echo interpreted;#";
    let server = Server::start();
    let options = QueueOptions::default().lease(Duration::from_secs(6));
    let queue = JobQueue::with_options(&session(&server.url()).await, "webhooks", options).unwrap();
    for id in 0..150 {
        queue.push_once(KEY, &id.to_string(), "").await.unwrap();
    }
    let (begun, mut runs) = tokio::sync::mpsc::unbounded_channel();
    let hang = async move |job: Delivery| {
        begun.send(job.id().to_owned())?;
        std::future::pending().await
    };
    let page = page("queue_repair");
    let commands = page.split("## A job that hangs").nth(1).unwrap().split("\n## ").next().unwrap();
    let steps = async {
        assert_eq!(runs.recv().await.unwrap(), "0");
        for command in commands.split('`').filter(|it| it.starts_with("leasehold ")) {
            let script = format!("ID=0; {}", command.replace("acme", &format!("\"{KEY}\"")));
            let (code, _, said) = sh(&server.url(), &script).await;
            assert_eq!(code, 0, "{script}: {said}");
            if command.contains("skip") {
                let shown =
                    succeeds(&server.url(), said.split_once("to see where: ").unwrap().1).await;
                assert!(shown.contains("pid") && !shown.contains("\ninterpreted"), "{shown}");
            }
        }
        assert_eq!(runs.recv().await.unwrap(), "1");
    };
    tokio::select! {
        _ = queue.work(1, hang) => panic!("the session is open"),
        ended = tokio::time::timeout(PATIENCE, steps) => ended.unwrap(),
    }
}

#[tokio::test]
async fn json_is_whole_or_says_that_it_is_not() {
    let server = Server::start();
    stage(&server).await;
    for (list, all) in [
        ("keys webhooks", 151),
        ("jobs webhooks acme", 250),
        ("failed webhooks", 301),
        ("keys none", 0),
    ] {
        for (flag, most) in [("", 100), ("--limit 7", 7), ("--all", usize::MAX)] {
            let (_, out, said) =
                sh(&server.url(), &format!("leasehold job-queue {list} -o json {flag}")).await;
            let found: Value = serde_json::from_str(&out).unwrap();
            assert_eq!(found["jobs"].as_array().unwrap().len(), all.min(most));
            assert!(found["version"] == 1 && found["more"] == (all > most));
            assert_eq!(said.contains("more than 100"), flag.is_empty() && all > most, "{said}");
        }
    }
}

#[tokio::test]
async fn dash_as_a_payload_is_stored_with_a_warning() {
    let server = Server::start();
    let script = "echo paid | leasehold job-queue push q a - && leasehold job-queue keys q -o json";
    let (_, out, said) = sh(&server.url(), script).await;
    assert!(out.contains(r#""payload": "-""#) && said.contains("standard input"), "{out}{said}");
}
