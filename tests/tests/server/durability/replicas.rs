//! A job queue waits for a replica by default. The simulation checks that through failovers.

use std::time::Instant;

use leasehold_tests::ServerBuilder;
use leasehold_tests::topology::wait_for_replicas;

use super::*;

/// A master, and a replica that has acknowledged a write.
pub(super) async fn pair(master: ServerBuilder) -> (Server, Server) {
    let master = master.arg("--repl-diskless-sync-delay", "0").start();
    let replicas = [Server::builder().replica_of(&master.addr().port().to_string()).start()];
    wait_for_replicas(&replicas).await;
    run_command(&master, &["PUBLISH", "any", "write"]).await;
    let session = open(&master.url()).await.0;
    let is_counted = async || {
        session.preflight().await.expect("a working server").to_string().contains("1 replicas:")
    };
    eventually(TIMEOUT, "the replica has acknowledged", is_counted).await;
    let [replica] = replicas;
    (master, replica)
}

fn changes(events: &EventLog) -> [usize; 2] {
    [
        events.count(|it| matches!(it, Event::ReplicationDegraded { .. })),
        events.count(|it| matches!(it, Event::ReplicationRestored { .. })),
    ]
}

#[tokio::test]
async fn silent_sole_replica_stops_a_queue_for_at_most_fifteen_seconds() {
    let (master, replica) = pair(Server::builder()).await;
    let (session, events) = open(&master.url()).await;
    let queue = queue(&session);
    queue.push("a", "").await.unwrap();
    replica.freeze();
    let since = Instant::now();
    while let Err(error) = queue.push("a", "").await {
        let PushError::Unknown { source: Some(source), .. } = error else { panic!("{error}") };
        assert_refusal(&source, BackendErrorKind::NotReplicated, "wait_replicas");
        assert!(since.elapsed() < 15 * SECOND);
    }
    assert!((8 * SECOND..15 * SECOND).contains(&since.elapsed()), "{:?}", since.elapsed());
    eventually(SECOND, "the report", async || changes(&events) == [1, 0]).await;
    replica.thaw();
    let waits_again = async || queue.push("a", "").await.is_ok() && changes(&events) == [1, 1];
    eventually(TIMEOUT, "the queue waits again", waits_again).await;
    replica.freeze();
    assert!(matches!(queue.push("a", "").await, Err(PushError::Unknown { .. })));
}

#[tokio::test]
async fn idle_queue_notices_the_loss_of_its_replica_in_time() {
    let (master, replica) = pair(Server::builder()).await;
    let (session, events) = open(&master.url()).await;
    queue(&session).push("a", "").await.unwrap();
    replica.kill();
    eventually(15 * SECOND, "the report", async || changes(&events) == [1, 0]).await;
    queue(&session).push("a", "").await.unwrap();
}

#[tokio::test]
async fn push_waits_for_no_replica_at_a_new_master_that_has_none() {
    let (master, replica) = pair(Server::builder()).await;
    let (session, _) = open(&master.url()).await;
    let queue = queue(&session);
    queue.push("a", "").await.unwrap();
    replica.kill();
    master.kill();
    let (pushed, ()) = tokio::join!(queue.push("a", ""), async {
        sleep(100 * MS).await;
        master.restart();
    });
    pushed.unwrap();
}

#[tokio::test]
async fn queue_can_choose_not_to_wait() {
    let (master, replica) = pair(Server::builder()).await;
    let (session, _) = open(&master.url()).await;
    let careless = accepting_loss(&master).await;
    replica.freeze();
    let options = QueueOptions::default().wait_replicas(0, None);
    JobQueue::with_options(&session, "q", options).unwrap().push("a", "").await.unwrap();
    queue(&careless).push("a", "").await.unwrap();
}

#[tokio::test]
async fn server_without_wait_is_refused() {
    let without_wait = server_without(&["WAIT"]);
    set(&without_wait, "repl-diskless-sync-delay", "0").await;
    let _replica = Server::builder().replica_of(&without_wait.addr().port().to_string()).start();
    let (session, _) = open(&without_wait.url()).await;
    let queue = queue(&session);
    eventually(TIMEOUT, "a refusal", async || queue.push("a", "").await.is_err()).await;
    assert_push_refused(
        queue.push("a", "").await,
        BackendErrorKind::NotDurable,
        "wait_replicas to 0",
    );
    let options = QueueOptions::default().wait_replicas(0, None);
    JobQueue::with_options(&session, "q", options).unwrap().push("a", "").await.unwrap();
}

#[tokio::test]
async fn user_without_wait_is_told_once_and_not_refused() {
    let (master, _replica) = pair(Server::builder()).await;
    acl::user(&master, "app", "").await;
    acl::change(&master, "app", "-wait").await;
    let (session, events) = open(&acl::url(&master, "app")).await;
    job_queue::fill_and_empty(&session).await;
    eventually(SECOND, "the report", async || !unchecked(&events).is_empty()).await;
    let reasons = unchecked(&events);
    assert!(reasons.len() == 1 && reasons[0].contains("+wait"), "{reasons:?}");
}
