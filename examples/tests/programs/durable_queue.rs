//! The example `durable_queue` and the guide's webhook sender, as real processes.

use std::sync::{Arc, Mutex};

use anyhow::Context;
use axum::http::{HeaderMap, StatusCode};
use axum::{Router, response::Redirect, routing::post};
use leasehold::JobQueue;
use leasehold::queue::{Delivery, Failure};
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::program::{Program, after};

fn start(server: &Server, line: &str) -> Program {
    Program::start(env!("CARGO_BIN_EXE_durable_queue"), server, &Vec::from_iter(line.split(' ')))
}

#[tokio::test]
async fn signal_lets_the_running_job_finish() {
    for signal in [Signal::TERM, Signal::INT] {
        let server = Server::start();
        for (job, answer) in [("1 2000", "Added\n"), ("2 0", "Added\n"), ("1 0", "Known\n")] {
            assert_eq!(start(&server, &format!("submit acme {job}")).finish().await, answer);
        }
        let old = start(&server, "work 4");
        old.line("started acme 1").await;
        assert_eq!(after(&old.stop(signal).await, "finished "), ["acme 1"]);
        let new = start(&server, "work 4");
        new.line("finished acme 2").await;
        assert_eq!(after(&new.stop(signal).await, "started ").len(), 1);
    }
}

#[tokio::test]
async fn worker_outlives_an_outage_and_an_unreadable_job() {
    let server = Server::start();
    server.kill();
    let worker = start(&server, "work 4");
    worker.line("a worker of the queue \"bookings\" tries again: redis is unreachable").await;
    server.restart();
    for job in ["acme 1 soon", "acme 2 0", "other 1 0"] {
        start(&server, &format!("submit {job}")).finish().await;
    }
    worker.line("the key \"acme\" in \"bookings\" is blocked").await;
    worker.line("finished other 1").await;
    assert_eq!(after(&worker.stop(Signal::TERM).await, "finished "), ["other 1"]);
}

#[tokio::test]
async fn webhook_sender_retries_in_order() {
    let server = Server::start();
    let requests = Arc::new(Mutex::new(Vec::new()));
    let received = requests.clone();
    let receive = async move |headers: HeaderMap, body: String| {
        let mut received = received.lock().unwrap();
        received.push((headers["idempotency-key"].clone(), body));
        if received.len() == 1 { StatusCode::BAD_GATEWAY } else { StatusCode::OK }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let receiver = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().route("/acme", post(receive))).into_future());
    let sender =
        Program::start(env!("CARGO_BIN_EXE_guide"), &server, &["job_queues", &receiver, "25"]);
    eventually(TIMEOUT, "three requests", async || requests.lock().unwrap().len() == 3).await;
    assert!(sender.stop(Signal::TERM).await.contains("502 Bad Gateway"));
    assert!(
        !server.keys().await.contains(&b"lh1:queue:{webhooks}".to_vec()),
        "the drain has recorded the last job"
    );
    let [first, retry, next] = requests.lock().unwrap().clone().try_into().unwrap();
    assert!(
        first == retry
            && first.1.contains("created")
            && next.1.contains("paid")
            && next.0 != first.0
    );

    // A second run repeats no event. It begins to work only after its pushes.
    let queue = JobQueue::new(&session(&server.url()).await, "webhooks").unwrap();
    queue.push("acme", r#"{"Paid": {"invoice": 18}}"#).await.unwrap();
    let sender =
        Program::start(env!("CARGO_BIN_EXE_guide"), &server, &["job_queues", &receiver, "25"]);
    eventually(TIMEOUT, "an empty queue", async || queue.status().await.unwrap().jobs == 0).await;
    sender.stop(Signal::TERM).await;
    assert_eq!(requests.lock().unwrap().len(), 4);
}

#[tokio::test]
async fn webhook_sender_survives_an_outage_and_drains() {
    let server = Server::start();
    // The receiver answers a request when the test drops its `answer`.
    let (received, mut requests) = mpsc::unbounded_channel();
    let receive = async move || {
        let (answer, answered) = oneshot::channel::<()>();
        received.send(answer).unwrap();
        answered.await.unwrap_or_default();
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let receiver = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(receive)).into_future());
    let sender =
        Program::start(env!("CARGO_BIN_EXE_guide"), &server, &["job_queues", &receiver, "25"]);
    let answer = timeout(TIMEOUT, requests.recv()).await.unwrap();
    server.kill();
    drop(answer);
    server.restart(); // without its data

    let queue = JobQueue::new(&session(&server.url()).await, "webhooks").unwrap();
    queue.push("other", r#"{"Paid": {"invoice": 18}}"#).await.unwrap();
    let answer = timeout(TIMEOUT, requests.recv()).await.unwrap();
    sender.signal(Signal::TERM);
    assert_eq!(queue.status().await.unwrap().jobs, 1);
    drop(answer);
    sender.finish().await;
    assert_eq!(queue.status().await.unwrap().jobs, 0);
}

#[tokio::test]
async fn webhook_sender_takes_a_redirect_for_failure() {
    let server = Server::start();
    let moved = post(async || Redirect::to("/login"));
    let router = Router::new().route("/acme", moved).fallback(async || StatusCode::OK);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let receiver = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    let sender =
        Program::start(env!("CARGO_BIN_EXE_guide"), &server, &["job_queues", &receiver, "25"]);
    eventually(TIMEOUT, "the job fails", async || sender.printed().contains("303 See Other")).await;
}

/// The advice of the guide's "Compile errors".
#[tokio::test]
async fn handler_classifies_an_error_of_anyhow() {
    type Gone = std::num::ParseIntError;
    fn handle(job: &Delivery) -> anyhow::Result<()> {
        anyhow::ensure!(job.attempt() > 1, "not yet");
        job.key().parse::<u8>().map(drop).context("no such customer")
    }

    let server = Server::start();
    let queue = JobQueue::new(&session(&server.url()).await, "events").unwrap();
    queue.push("gone", "").await.unwrap();
    queue.push("7", "").await.unwrap();
    let working = queue.work(2, async |job| {
        handle(&job).map_err(|e| if e.is::<Gone>() { Failure::permanent(e) } else { e.into() })
    });
    let settled = eventually(TIMEOUT, "only the blocked job is left", async || {
        let status = queue.status().await.unwrap();
        (status.jobs, status.blocked_keys) == (1, 1)
    });
    tokio::select! {
        ended = working => panic!("{ended:?}"),
        _ = settled => {}
    }
}

#[tokio::test]
async fn keys_reach_the_log_without_control_characters() {
    let server = Server::start();
    start(&server, "submit a\nforged 1\x1b 0").finish().await;
    let worker = start(&server, "work 4");
    worker.line("finished ").await;
    assert_eq!(after(&worker.stop(Signal::TERM).await, "finished "), [r"a\nforged 1\u{1b}"]);
}
