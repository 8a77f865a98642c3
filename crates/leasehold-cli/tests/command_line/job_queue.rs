//! `leasehold job-queue`.

use std::fs::File;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use leasehold::queue::Failure;
use leasehold::{JobQueue, PartitionedQueue, QueueOptions};
use leasehold_tests::scene::{run_command, session};
use leasehold_tests::{Server, eventually};
use serde_json::{Value, json};

use crate::ended;
use crate::operators::document;
use crate::running::PATIENCE;
use crate::snippets::sh;

/// A queue with two jobs in each key, which have failed as far as they could run.
pub(crate) async fn fail(server: &Server, options: QueueOptions, keys: &[&str], payload: &[u8]) {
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

pub(crate) fn run(server: &Server, line: &str) -> (i32, String) {
    let (code, printed, _) = ended(server, &Vec::from_iter(format!("job-queue {line}").split(' ')));
    (code, printed)
}

pub(crate) fn read(server: &Server, line: &str) -> Value {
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
        "oldest_age_ms": null, "resumes_in_ms": null, "slot_wait_ms": null, "damaged": false,
    });
    assert_eq!(status, expected);
    for list in ["keys q", "failed q"] {
        let mut job = read(&server, list)["jobs"][0].take();
        assert!(job["age_ms"].take().is_u64());
        let expected = json!({
            "key": "Zürich\x1b[2J", "key_jobs": 2, "id": "1", "age_ms": null, "state": "blocked", "retry_in_ms": null,
            "attempts": 1, "crashes": 0, "error": "gone\n", "payload": r#""a"\\\xff\n"#,
            "suspect": false, "abandoned": false, "payload_base64": "ImEiXP8K",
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

/// The exit code and standard error.
fn said(server: &Server, line: &str) -> (i32, String) {
    let (code, _, said) = ended(server, &Vec::from_iter(line.split(' ')));
    (code, said)
}

/// One field of each listed job.
fn column(server: &Server, line: &str, field: &str) -> Value {
    read(server, line)["jobs"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|job| job[field].clone())
        .collect()
}

#[tokio::test]
async fn each_outcome_of_a_push_has_its_code() {
    let server = Server::start();
    assert_eq!(read(&server, "push q a one --id 1")["changed"], 1);
    assert_eq!(read(&server, "push q a two --id 1")["changed"], 0);
    let large = |bytes| format!("{} --max-backlog 10000", "x".repeat(bytes));
    for (rest, code, text) in [
        (&*large(800), 75, "is full"),
        (&*large(1000), 64, "too large"),
        ("x --id=", 64, "--id"),
        ("x --max-backlog 5", 64, "--max-backlog"),
        ("x --wait-replicas 1 --replica-timeout 1h", 64, "--replica-timeout"),
        ("unconfirmed --wait-replicas 1", 76, "too few replicas"),
    ] {
        let ended = said(&server, &format!("job-queue push q a {rest}"));
        assert!(ended.0 == code && ended.1.contains(text), "{rest}: {ended:?}");
    }
    assert_eq!(column(&server, "jobs q a", "payload"), json!(["one", "unconfirmed"]));
    assert!(read(&server, "status q")["queues"][0]["slot_wait_ms"].as_u64() > Some(0));
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    assert_eq!(run(&server, "push q a x").0, 69);
}

#[test]
fn any_bytes_survive_a_push_and_an_export() {
    let server = Server::start();
    let push = |input: File| {
        let mut command = crate::leasehold(&server.url(), &["job-queue", "push", "q", "a"]);
        crate::read(&command.stdin(input).output().unwrap()).0
    };
    let payload = Vec::from_iter((0..=255).cycle().take(1 << 20));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &payload).unwrap();
    assert_eq!(push(file.reopen().unwrap()), 0);
    assert_eq!(push(File::open("/dev/zero").unwrap()), 64, "endless input is refused");
    let exported = column(&server, "jobs q a", "payload_base64");
    assert!(BASE64_STANDARD.decode(exported[0].as_str().unwrap()).unwrap() == payload);
    for line in ["jobs q a", "jobs q a -o json"] {
        assert!(run(&server, line).1.chars().all(|it| it == '\n' || !it.is_control()));
    }
}

#[tokio::test]
async fn lists_are_filtered_and_sorted_across_pages() {
    let server = Server::start();
    let keys = Vec::from_iter((0..250).map(|number| number.to_string()));
    fail(&server, QueueOptions::default(), &Vec::from_iter(keys.iter().map(|it| &**it)), b"").await;
    fail(&server, QueueOptions::default().dead_letters(), &["dead"], b"").await;
    assert_eq!(column(&server, "failed q --state dead,delayed", "key"), json!(["dead", "dead"]));
    for key in ["7", "249", "249"] {
        run(&server, &format!("push q {key} x"));
    }
    assert_eq!(column(&server, "keys q --sort jobs --limit 2", "key"), json!(["249", "7"]));
    assert_eq!(column(&server, "jobs q 7", "state"), json!(["blocked", "waiting", "waiting"]));
}

#[tokio::test]
async fn dead_letters_are_deleted_in_one_pass() {
    let server = Server::start();
    let keys = Vec::from_iter((0..251).map(|number| number.to_string()));
    let keys = Vec::from_iter(keys.iter().map(|it| &**it));
    fail(&server, QueueOptions::default(), &["blocked"], b"").await;
    fail(&server, QueueOptions::default().dead_letters(), &keys, b"").await;
    assert_eq!(
        ["delete q", "delete q 7", "delete q 7 1 --dead"].map(|it| run(&server, it).0),
        [64; 3]
    );
    assert_eq!(read(&server, "delete q 7 --dead")["changed"], 2);
    server.reset_stats().await;
    assert_eq!(read(&server, "delete q --dead")["changed"], 500);
    assert!(server.command_calls().await.of(&["evalsha"]) < 520);
    assert_eq!(column(&server, "failed q", "key"), json!(["blocked"]));
    assert_eq!(run(&server, "delete q --dead").0, 1);
}

#[tokio::test]
async fn pasted_names_work_or_get_a_hint() {
    let server = Server::start();
    fail(&server, QueueOptions::default(), &[r"CORP\a/b"], b"").await;
    for list in ["keys", "jobs", "failed"] {
        assert_eq!(column(&server, &format!(r"{list} q CORP\\a/b"), "key")[0], r"CORP\a/b");
    }
    let queue = JobQueue::new(&session(&server.url()).await, "q").unwrap();
    let _guard = queue.lock(r"CORP\a/b").unwrap().acquire().await.unwrap();
    for (line, code, text) in [
        (r"job-queue clear q CORP\\a/b", 1, r"type 'CORP\a/b'"),
        (r"job-queue skip q CORP\\a/b 1", 1, r"type 'CORP\a/b'"),
        (r"inspect q/CORP\a/b", 0, r"type --group='q' -- 'CORP\a/b'"),
        (r"inspect --group q CORP\\a/b", 0, r"type --group='q' -- 'CORP\a/b'"),
        (r"force-release q/CORP\a/b --all", 1, r"type --group='q' -- 'CORP\a/b'"),
        ("job-queue status p", 0, "mistyped"),
        ("job-queue keys p", 0, "mistyped"),
        ("job-queue retry p --all", 1, "mistyped"),
    ] {
        let ended = said(&server, line);
        assert!(ended.0 == code && ended.1.contains(text), "{line}: {ended:?}");
    }
    assert_eq!(said(&server, "job-queue keys q other"), (0, String::new()));
    assert_eq!(queue.status().await.unwrap().jobs, 2);
}

#[tokio::test]
async fn suspects_are_shown_released_and_skipped() {
    let server = Server::start();
    for key in ["a", "b", "c", "d"] {
        run(&server, &format!("push q {key} x --id 1"));
    }
    for crashes in 0..=2 {
        let url = server.url();
        let work = async move || {
            let options = QueueOptions::default().lease(Duration::from_secs(2));
            let queue = JobQueue::with_options(&session(&url).await, "q", options)
                .unwrap()
                .on_error(|_| {});
            let is_counted = |job: &leasehold::queue::StoredJob| {
                job.crashes == crashes
                    && (crashes > 0 || job.state == leasehold::queue::JobState::Running)
            };
            let all_counted =
                async || queue.first_jobs(None).await.unwrap().jobs.iter().all(is_counted);
            tokio::select! {
                _ = queue.work(4, |_| std::future::pending()) => {}
                _ = eventually(PATIENCE, "the jobs are claimed", all_counted) => {}
            }
        };
        // The end of the runtime leaves the claims open, as a crash does.
        std::thread::spawn(move || tokio::runtime::Runtime::new().unwrap().block_on(work()))
            .join()
            .unwrap();
    }
    assert_eq!(run(&server, "keys q").1.matches("2 (suspect)").count(), 4);
    assert_eq!(column(&server, "failed q", "key"), json!([]));
    assert_eq!(
        ["retry q --all", "retry q a 2 --suspects", "skip q b 2"].map(|it| run(&server, it).0),
        [1; 3]
    );
    for (line, printed) in [
        ("retry q a --suspects", "released 1 job\n"),
        ("skip q b 1", "skipped 1 job\n"),
        ("retry q --suspects", "released 2 jobs\n"),
    ] {
        assert_eq!(run(&server, line), (0, printed.into()));
        assert_eq!(run(&server, line).0, 1, "{line} again");
    }
    assert_eq!(column(&server, "keys q", "suspect"), json!([false, false, false]));
}

#[tokio::test]
async fn doctor_names_the_risks_for_jobs() {
    let server = Server::builder()
        .arg("--appendonly", "no")
        .arg("--maxmemory", "1gb")
        .arg("--maxmemory-policy", "volatile-lru")
        .start();
    let _replica = Server::builder().replica_of(&server.addr().port().to_string()).start();
    let findings = || ended(&server, &["doctor"]).1;
    eventually(PATIENCE, "the replica attaches", async || findings().contains("1 replicas:")).await;
    assert!(
        ["95% full", "every queued job"].iter().all(|it| findings().contains(it)),
        "{}",
        findings()
    );
}

#[tokio::test]
async fn status_finds_a_queue_with_only_its_payloads() {
    let server = Server::start();
    assert_eq!(run(&server, "push q a payload").0, 0);
    assert_eq!(read(&server, "status")["queues"].as_array().unwrap().len(), 1);
    run_command(&server, &["DEL", "lh1:queue:{q}", "lh1:queue:{q}:due", "lh1:queue:{q}:oldest"])
        .await;
    for line in ["status", "status q"] {
        assert_eq!(read(&server, line)["queues"][0]["damaged"], true);
        let (code, table) = run(&server, line);
        assert!(code == 0 && table.ends_with(" yes\n"), "{table}");
    }
}

#[test]
fn table_cuts_a_payload_between_its_letters() {
    let (server, word) = (Server::start(), "ที่นี่");
    assert_eq!(run(&server, &format!("push q a {}", word.repeat(60))).0, 0);
    let (_, table) = run(&server, "jobs q a");
    assert!(table.contains(&format!(" {}…", word.repeat(20))), "{table}");
}

#[tokio::test]
async fn status_warns_of_two_counts_in_empty_queues() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let [one, two] = [1, 2].map(|count| PartitionedQueue::new(&session, "q", count).unwrap());
    let status = async || sh(&server.url(), "leasehold job-queue status -o json").await;
    let is_idle = async |partitions| {
        server.keys().await.iter().filter(|key| key.ends_with(b":idle")).count() == partitions
    };
    let steps = async {
        two.partition("a").pause(PATIENCE).await.unwrap();
        eventually(PATIENCE, "one worker is idle", async || is_idle(1).await).await;
        let (code, out, said) = status().await;
        assert_eq!((code, &*said), (0, ""), "a pause alone is no use of a queue");
        let check = async {
            eventually(PATIENCE, "both workers are idle", async || is_idle(3).await).await;
            status().await
        };
        tokio::select! {
            _ = two.work(2, async |_| Ok(())) => panic!("the session is open"),
            mixed = check => assert!(mixed.0 == 0 && mixed.1 == out && mixed.2.contains("out of order"), "{mixed:?}"),
        }
    };
    tokio::select! {
        _ = one.work(2, async |_| Ok(())) => panic!("the session is open"),
        () = Box::pin(steps) => {}
    }
}

#[tokio::test]
async fn pause_of_a_base_name_hints_at_partitions() {
    let server = Server::start();
    let queue = PartitionedQueue::new(&session(&server.url()).await, "q", 2).unwrap();
    queue.push("a", "").await.unwrap();
    let (code, _, said) = ended(&server, &["job-queue", "pause", "q", "1h"]);
    assert!(code == 0 && said.contains("job-queue partitions"), "{said}");
}
