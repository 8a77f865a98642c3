//! A job queue on a real server that refuses its calls.

mod bursts;
mod confirmations;
mod repairs;

use leasehold_queue::{BackendErrorKind, JobQueue, PushError, Pushed, WorkError};
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::{Server, acl, eventually, job_queue};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// Starts a worker, and returns the kinds of the errors of Redis that it reports.
async fn start_worker(url: &str) -> mpsc::UnboundedReceiver<BackendErrorKind> {
    let (sender, kinds) = mpsc::unbounded_channel();
    let queue = JobQueue::new(&session(url).await, "q").expect("valid").on_error(move |error| {
        if let WorkError::Backend { source, .. } = error {
            sender.send(source.kind()).ok();
        }
    });
    tokio::spawn(async move { queue.work(4, async |_| Ok(())).await });
    kinds
}

async fn assert_job_runs(server: &Server) {
    let queue = JobQueue::new(&session(&server.url()).await, "q").expect("valid");
    queue.push("a", "").await.expect("a push");
    eventually(TIMEOUT, "the job runs", async || queue.status().await.expect("a status").jobs == 0)
        .await;
}

#[tokio::test]
async fn worker_continues_after_refused_logins() {
    let server = Server::start();
    acl::user(&server, "app", "").await;
    let mut errors = start_worker(&acl::url(&server, "app")).await;
    assert_job_runs(&server).await;
    acl::change(&server, "app", "off").await;
    run_command(&server, &["CLIENT", "KILL", "USER", "app"]).await;
    while timeout(TIMEOUT, errors.recv()).await.unwrap().unwrap() != BackendErrorKind::Auth {}
    acl::change(&server, "app", "on").await;
    assert_job_runs(&server).await;
}

/// The worker's connections stay open, and lead to a replica afterwards.
#[tokio::test]
async fn worker_follows_a_failover_behind_one_address() {
    let (old, new) = (Server::start(), Server::start());
    let (address, target) = watch::channel(old.addr());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let target = *target.borrow();
            tokio::spawn(async move {
                copy_bidirectional(&mut client, &mut TcpStream::connect(target).await?).await
            });
        }
    });
    start_worker(&url).await;
    assert_job_runs(&old).await;
    run_command(&old, &["REPLICAOF", "127.0.0.1", &new.addr().port().to_string()]).await;
    address.send_replace(new.addr());
    assert_job_runs(&new).await;
}

#[tokio::test]
async fn full_server_is_emptied_by_workers_and_operators() {
    let server = Server::start();
    let queue = job_queue::fill(&session(&server.url()).await).await;
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let refused = queue.push("a", "").await.unwrap_err();
    assert!(
        matches!(&refused, PushError::Backend { source, .. } if source.kind() == BackendErrorKind::OutOfMemory),
        "{refused}"
    );
    assert_eq!(queue.push_once("cleared", "2", "").await.unwrap(), Pushed::Known);
    queue.lock("a").unwrap().acquire().await.unwrap_err();
    job_queue::empty(&queue).await;
}
