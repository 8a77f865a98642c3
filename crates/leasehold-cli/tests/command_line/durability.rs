//! The refusals of a server that can't keep a job or a lock name flags, and their advice works.

use leasehold_tests::Server;
use leasehold_tests::scene::run_command;

use crate::snippets::{sh, succeeds};

#[tokio::test]
async fn plain_server_refuses_a_push() {
    let server = Server::builder().arg("--appendonly", "no").start();
    let (url, push) = (server.url(), "leasehold job-queue push q key job");
    let (code, _, errors) = sh(&url, push).await;
    assert_eq!((code, errors.lines().count()), (69, 1), "{errors}");
    for advice in ["--appendonly yes", "--wait-replicas", "--accept-data-loss"] {
        assert!(errors.contains(advice), "{errors}");
    }
    succeeds(&url, &format!("{push} --accept-data-loss")).await;
    run_command(&server, &["CONFIG", "SET", "appendonly", "yes"]).await;
    succeeds(&url, push).await;
}

#[tokio::test]
async fn server_that_evicts_is_named_at_once_and_refused_when_it_is_full() {
    let builder = Server::builder().arg("--maxmemory-policy", "volatile-lru");
    let server = builder.arg("--maxmemory", "100mb").start();
    let (url, run) = (server.url(), "leasehold lock accept_data_loss -- sleep 0.1");
    let (code, _, errors) = sh(&url, run).await;
    assert!(
        code == 0 && errors.contains("can evict") && errors.contains("--accept-data-loss"),
        "{errors}"
    );
    let quiet = sh(&url, &format!("LEASEHOLD_ACCEPT_DATA_LOSS=true {run}")).await;
    assert_eq!((quiet.0, &*quiet.2), (0, ""));
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let (code, _, errors) = sh(&url, run).await;
    let refusal = errors.lines().last().unwrap();
    assert!(code == 69 && refusal.contains("\"accept_data_loss\""), "{errors}");
    assert!(refusal.ends_with("--accept-data-loss"), "{errors}");
}
