//! `leasehold job-queue`.

use leasehold::queue::Failure;
use leasehold::{JobQueue, QueueOptions};
use leasehold_tests::scene::session;
use leasehold_tests::{Server, eventually};
use serde_json::{Value, json};

use crate::ended;
use crate::operators::document;
use crate::running::PATIENCE;

/// A queue with two jobs in each key, which have failed as far as they could run.
async fn fail(server: &Server, options: QueueOptions, keys: &[&str], payload: &[u8]) {
    let session = session(&server.url()).await;
    let queue = JobQueue::with_options(&session, "q", options).expect("valid").on_error(|_| {});
    for (key, id) in keys.iter().flat_map(|key| [(key, "1"), (key, "2")]) {
        queue.push_once(key, id, payload).await.expect("room");
    }
    let is_stuck = async || queue.status().await.is_ok_and(|it| it.keys == it.blocked_keys);
    tokio::select! {
        _ = queue.work(16, async |_| Err(Failure::permanent("gone\n"))) => {}
        _ = eventually(PATIENCE, "all jobs fail", is_stuck) => {}
    }
    session.drain(PATIENCE).await.expect("a drain");
}

fn run(server: &Server, line: &str) -> (i32, String) {
    let (code, printed, _) = ended(server, &Vec::from_iter(format!("job-queue {line}").split(' ')));
    (code, printed)
}

fn read(server: &Server, line: &str) -> Value {
    document(server, &Vec::from_iter(format!("job-queue {line}").split(' ')))
}

#[tokio::test]
async fn output_is_escaped_and_has_the_documented_fields() {
    let server = Server::start();
    fail(&server, QueueOptions::default(), &["Zürich\x1b[2J"], b"\"a\"\\\xff\n").await;
    let mut status = read(&server, "status")["queues"][0].take();
    assert!(status["oldest_age_ms"].take().is_u64());
    let expected = json!({
        "name": "q", "jobs": 2, "bytes": 292, "keys": 1, "blocked_keys": 1, "dead_letters": 0,
        "oldest_age_ms": null, "resumes_in_ms": null,
    });
    assert_eq!(status, expected);
    for list in ["keys q", "failed q"] {
        let mut job = read(&server, list)["jobs"][0].take();
        assert!(job["age_ms"].take().is_u64());
        let expected = json!({
            "key": "Zürich\x1b[2J", "key_jobs": 2, "id": "1", "age_ms": null, "state": "blocked", "retry_in_ms": null,
            "attempts": 1, "crashes": 0, "error": "gone\n", "payload": r#""a"\\\xff\n"#,
        });
        assert_eq!(job, expected);
        let (_, table) = run(&server, list);
        assert!(
            table.contains(r"Zürich\u{1b}[2J") && table.contains(r#""a"\\\xff\n  gone\n"#),
            "{table}"
        );
    }
    assert_eq!(run(&server, r"retry q Zürich\u{1b}[2J").0, 0);
    assert_eq!(document(&server, &["ls"])["locks"], json!([]));
}

#[tokio::test]
async fn operator_repairs_blocked_keys() {
    let server = Server::start();
    fail(&server, QueueOptions::default(), &["a", "b", "c", "d", "e"], b"").await;
    assert_eq!(run(&server, "delete q a 2").0, 1, "it has not failed");
    for (line, printed) in [
        ("delete q a 1", "deleted 1 job\n"),
        ("retry q b", "retried 1 job\n"),
        ("clear q c", "deleted 2 jobs\n"),
        ("retry q --all", "retried 2 jobs\n"),
    ] {
        assert_eq!(run(&server, line), (0, printed.into()));
        assert_eq!(run(&server, line).0, 1, "{line} again");
    }
    let status = read(&server, "pause q 1h")["queues"][0].take();
    assert!(
        status["jobs"] == 7 && status["blocked_keys"] == 0 && status["resumes_in_ms"].is_u64(),
        "{status}"
    );
    let codes = ["resume q", "resume q", "pause q 8d", "retry q", "retry q a --all"]
        .map(|line| run(&server, line).0);
    assert_eq!(codes, [0, 1, 64, 64, 64]);
}

#[tokio::test]
async fn long_lists_are_read_in_pages() {
    let server = Server::start();
    let keys = Vec::from_iter((0..120).map(|number| number.to_string()));
    fail(
        &server,
        QueueOptions::default().dead_letters(),
        &Vec::from_iter(keys.iter().map(|it| &**it)),
        b"",
    )
    .await;
    for (line, count, more) in
        [("failed q", 100, true), ("failed q --limit 240", 240, false), ("failed q 119", 2, false)]
    {
        let list = read(&server, line);
        assert_eq!(
            (list["jobs"].as_array().unwrap().len(), &list["more"]),
            (count, &json!(more)),
            "{line}"
        );
    }
    assert_eq!(read(&server, "retry q 119 2")["changed"], 1);
    assert_eq!(read(&server, "keys q 119")["jobs"][0]["id"], "2");
    assert_eq!(read(&server, "retry q 118")["changed"], 2);
}
