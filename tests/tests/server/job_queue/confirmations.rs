//! The queue's `wait_replicas`. `WAIT` differs between versions, so these tests also run on the newest server.

use leasehold_queue::{JobQueue, PushError, Pushed, QueueOptions};
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::topology::wait_for_replicas;
use leasehold_tests::units::SECOND;
use leasehold_tests::{FaultProxy, Pick, Server, acl, eventually};
use tokio::sync::mpsc;
use tokio::time::timeout;

async fn master_and_replica() -> [Server; 2] {
    let master = Server::builder().arg("--repl-diskless-sync-delay", "0").start();
    let replica = Server::builder().replica_of(&master.addr().port().to_string()).start();
    let both = [master, replica];
    wait_for_replicas(&both).await;
    both
}

/// Returns when a first push was confirmed.
async fn open(url: &str) -> JobQueue {
    let options = QueueOptions::default().wait_replicas(1, 2 * SECOND);
    let queue = JobQueue::with_options(&session(url).await, "q", options).expect("valid");
    eventually(TIMEOUT, "the replica confirms", async || {
        queue.push_once("a", "1", "").await.is_ok()
    })
    .await;
    queue
}

#[track_caller]
fn assert_unknown(pushed: Result<Pushed, PushError>, cause: &str) {
    let is_unknown =
        |it: &PushError| matches!(it, PushError::Unknown { .. }) && it.to_string().contains(cause);
    assert!(pushed.as_ref().is_err_and(is_unknown), "{pushed:?}");
}

#[tokio::test]
async fn resent_push_is_not_confirmed_by_a_stale_replica() {
    let [master, replica] = master_and_replica().await;
    let proxy = FaultProxy::to(&master);
    let queue = open(proxy.url()).await;
    replica.freeze();
    let cut = async {
        eventually(TIMEOUT, "the job is stored", async || queue.status().await.unwrap().jobs == 2)
            .await;
        proxy.cut();
    };
    assert_unknown(tokio::join!(queue.push_once("a", "2", ""), cut).0, "too few replicas");
    replica.thaw();
    assert_eq!(queue.push_once("a", "2", "").await.unwrap(), Pushed::Known);
}

#[tokio::test]
async fn known_id_needs_a_replica_on_a_full_server() {
    let [master, replica] = master_and_replica().await;
    let queues = [open(&master.url()).await, open(&master.url()).await];
    replica.freeze();
    assert_unknown(queues[0].push_once("a", "2", "").await, "too few replicas");
    run_command(&master, &["CONFIG", "SET", "maxmemory", "1"]).await;
    assert_unknown(queues[1].push_once("a", "2", "").await, "too few replicas");
    replica.thaw();
    let (known, refused) = tokio::join!(queues[1].push_once("a", "2", ""), queues[1].push("a", ""));
    assert!(
        matches!((&known, &refused), (Ok(Pushed::Known), Err(PushError::Backend { .. }))),
        "{known:?} {refused:?}"
    );
}

#[tokio::test]
async fn failed_touch_confirms_nothing() {
    let [master, _replica] = master_and_replica().await;
    let proxy = FaultProxy::to(&master);
    let queue = open(proxy.url()).await;
    proxy.replace_replies(Pick::next(1).containing("Makes a write"), "-ERR no touch");
    assert_unknown(queue.push_once("a", "2", "").await, "no touch");
}

#[tokio::test]
async fn user_without_wait_confirms_nothing() {
    let [master, _replica] = master_and_replica().await;
    acl::user(&master, "app", "").await;
    acl::change(&master, "app", "+wait").await;
    let (sender, mut reports) = mpsc::unbounded_channel();
    let queue =
        open(&acl::url(&master, "app")).await.on_error(move |it| drop(sender.send(it.to_string())));
    acl::change(&master, "app", "-wait").await;
    assert_unknown(queue.push_once("a", "2", "").await, "wait_replicas needs WAIT");
    let worker = queue.clone();
    tokio::spawn(async move { worker.work(1, async |_| Ok(())).await });
    for _ in 0..2 {
        let report = timeout(TIMEOUT, reports.recv()).await.unwrap().unwrap();
        assert!(report.contains("wait_replicas needs WAIT"), "{report}");
    }
    let job = queue.first_job("a").await.unwrap().unwrap();
    assert_eq!((job.key_jobs, job.attempts, job.crashes), (2, 0, 0));
    acl::change(&master, "app", "+wait").await;
    eventually(TIMEOUT, "the jobs run", async || queue.status().await.unwrap().jobs == 0).await;
}

async fn preflight_says(url: &str, part: &str) -> bool {
    session(url).await.preflight().await.expect("findings").to_string().contains(part)
}

#[tokio::test]
async fn preflight_counts_no_replica_that_is_still_syncing() {
    let master = Server::builder()
        .arg("--repl-diskless-sync", "yes")
        .arg("--repl-diskless-sync-delay", "600")
        .start();
    let says = async |part| preflight_says(&master.url(), part).await;
    assert!(says("wait_replicas would stand still").await);
    let _replica = Server::builder().replica_of(&master.addr().port().to_string()).start();
    eventually(TIMEOUT, "it waits for the data", async || says("1 still syncing").await).await;
    assert!(says("wait_replicas would stand still").await);
    run_command(&master, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]).await;
    eventually(TIMEOUT, "it counts", async || says("1 replicas: ").await).await;
}

#[tokio::test]
async fn preflight_names_a_missing_permission_to_wait() {
    let server = Server::start();
    acl::user(&server, "app", "").await;
    let url = acl::url(&server, "app");
    acl::change(&server, "app", "-wait").await;
    assert!(preflight_says(&url, "Warning: Replicas: wait_replicas does not work").await);
    acl::change(&server, "app", "+wait").await;
    assert!(!preflight_says(&url, "WAIT").await);
}
