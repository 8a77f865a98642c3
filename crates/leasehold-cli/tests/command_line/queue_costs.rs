//! What the commands of a job queue read and keep does not grow more than it must.

use std::io::Read;
use std::process::Stdio;

use leasehold::QueueOptions;
use leasehold_tests::Server;

use crate::job_queue::{fail, read, run};
use crate::leasehold;

const PAYLOAD_BYTES: usize = 50_000;

async fn with_failed_keys(options: QueueOptions, count: usize) -> Server {
    let server = Server::start();
    let keys = Vec::from_iter((0..count).map(|number| number.to_string()));
    fail(
        &server,
        options,
        &Vec::from_iter(keys.iter().map(|it| &**it)),
        &vec![0xff; PAYLOAD_BYTES],
    )
    .await;
    server
}

async fn bytes_sent(server: &Server) -> usize {
    let info = redis::cmd("INFO").query_async(&mut server.connection().await).await;
    info.ok().and_then(|it: redis::InfoDict| it.get("total_net_output_bytes")).expect("a count")
}

#[tokio::test]
async fn command_for_one_key_reads_no_other_key() {
    let server = with_failed_keys(QueueOptions::default(), 30).await;
    for (line, code) in [
        ("failed q 7", 0),
        ("retry q 7", 0),
        ("retry q 8 1", 0),
        ("delete q 9 1", 0),
        ("retry q none", 1),
        ("delete q 10 2", 1),
    ] {
        let before = bytes_sent(&server).await;
        assert_eq!(run(&server, line).0, code, "{line}");
        let sent = bytes_sent(&server).await - before;
        assert!(sent < 4 * PAYLOAD_BYTES, "{line}: {sent} bytes");
    }
}

#[tokio::test]
async fn dead_letters_of_one_key_are_found_on_any_page() {
    let server = with_failed_keys(QueueOptions::default().dead_letters(), 30).await;
    assert_eq!(read(&server, "failed q 29")["jobs"].as_array().unwrap().len(), 2);
    for (line, printed) in [
        ("retry q 29", "retried 2 jobs\n"),
        ("retry q 28 2", "retried 1 job\n"),
        ("delete q 0 1", "deleted 1 job\n"),
    ] {
        assert_eq!(run(&server, line), (0, printed.into()));
    }
}

#[tokio::test]
async fn retry_finds_a_dead_letter_with_the_id_of_a_blocked_job() {
    let server = with_failed_keys(QueueOptions::default().dead_letters(), 1).await;
    fail(&server, QueueOptions::default(), &["0"], b"").await;
    assert_eq!(run(&server, "retry q 0 1"), (0, "retried 2 jobs\n".into()));
}

/// The peak memory of a listing that has begun to print. The full pipe keeps it from ending.
fn peak_bytes(server: &Server, limit: &str) -> usize {
    let mut command =
        leasehold(&server.url(), &["job-queue", "keys", "q", "-o", "json", "--limit", limit]);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("the program");
    child.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("some output");
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).expect("it runs");
    child.kill().and_then(|()| child.wait()).expect("a child of our own");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the peak");
    1024 * line.trim_end_matches("kB").trim().parse::<usize>().expect("a number")
}

#[tokio::test]
async fn listing_keeps_one_copy_of_each_payload() {
    let server = with_failed_keys(QueueOptions::default(), 100).await;
    let more = peak_bytes(&server, "100").saturating_sub(peak_bytes(&server, "1"));
    assert!(more < 2 * 99 * PAYLOAD_BYTES, "{more} bytes");
}
