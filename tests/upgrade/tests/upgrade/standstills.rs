//! Stages standstills of a job queue with real processes. The supplied alerts have to fire on the metrics that those emit, and the
//! guide has to name the cause. Healthy fleets, also of the last release, raise no alert.
//!
//! The stages mostly wait, so those of a test run side by side.

mod guide;
mod stage;

use leasehold_tests::Server;
use leasehold_tests::scene::run_command;
use leasehold_tests::topology::{Cluster, wait_for_replicas};

use self::stage::{CURRENT, Stage};
use crate::releases::Release;

const MAIN: &str = "lh1:queue:{webhooks}";
const LONG_JOBS: &str = "work 3600000";

#[test]
fn standstills_raise_alerts_and_the_guide_names_their_causes() {
    let stages = [no_worker, killed, stopped, missing_replicas, half_moved, eviction, damage];
    std::thread::scope(|scope| stages.into_iter().for_each(|stage| drop(scope.spawn(stage))));
}

#[test]
fn healthy_queues_raise_no_alert() {
    std::thread::scope(|scope| {
        for program in [&Release::last().service, CURRENT] {
            for stage in [idle, deployment, long_job] {
                scope.spawn(move || stage(program));
            }
        }
    });
}

#[tokio::main(flavor = "current_thread")]
async fn no_worker() {
    let server = Server::start();
    let mut stage = Stage::with(CURRENT, server.url(), &["produce 3"]).await;
    stage.expect(&["HasNoWorker", "Unreported"], "no worker").await;
}

/// Every key has a running job, so none waits for a slot.
#[tokio::main(flavor = "current_thread")]
async fn killed() {
    let server = Server::start();
    let mut stage = Stage::with(CURRENT, server.url(), &["produce 3", LONG_JOBS]).await;
    stage.kill_last();
    stage.expect(&["HasNoWorker", "Unreported"], "no worker").await;
}

#[tokio::main(flavor = "current_thread")]
async fn stopped() {
    let server = Server::start();
    let mut stage = Stage::with(CURRENT, server.url(), &["produce 3", "work 1"]).await;
    stage.tell_last("stop").await;
    stage.expect(&["HasNoWorker"], "no worker").await;
}

#[tokio::main(flavor = "current_thread")]
async fn missing_replicas() {
    let master = Server::builder().arg("--repl-diskless-sync-delay", "0").start();
    let replica = Server::builder().replica_of(&master.addr().port().to_string()).start();
    let servers = [master, replica];
    wait_for_replicas(&servers).await;
    let roles = ["replicas,produce 3", "replicas,work 1"];
    let mut stage = Stage::with(CURRENT, servers[0].url(), &roles).await;
    servers[1].kill();
    stage.expect(&["PushesFail", "WorkersFail"], "missing replicas").await;
}

#[tokio::main(flavor = "current_thread")]
async fn half_moved() {
    let cluster = Cluster::start(2, 0).await;
    let url = format!("cluster+{}", cluster.urls()[0]);
    let mut stage = Stage::with(CURRENT, url, &["produce 3", "work 1"]).await;
    cluster.begin_move(MAIN.as_bytes(), 1 - cluster.master_of(MAIN.as_bytes()).await).await;
    stage.expect(&["PushesFail"], "a half-moved hash slot").await;
}

/// The worker is slow, so there is a backlog.
#[tokio::main(flavor = "current_thread")]
async fn eviction() {
    let server = Server::builder().arg("--maxmemory-policy", "volatile-lru").start();
    let mut stage = Stage::with(CURRENT, server.url(), &["produce 1", "work 1000"]).await;
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    stage.expect(&["PushesFail", "WorkersFail"], "eviction").await;
}

#[tokio::main(flavor = "current_thread")]
async fn damage() {
    let server = Server::start();
    let mut stage = Stage::with(CURRENT, server.url(), &["produce 1", "work 1000"]).await;
    run_command(&server, &["DEL", MAIN]).await;
    stage.expect(&["Damaged"], "the queue's Redis keys disagree").await;
}

#[tokio::main(flavor = "current_thread")]
async fn idle(program: &str) {
    let server = Server::start();
    let mut stage = Stage::with(program, server.url(), &["work 1", "produce 3"]).await;
    stage.tell_last("stop").await;
    stage.expect_no_alert().await;
}

/// For two minutes, there is no worker.
#[tokio::main(flavor = "current_thread")]
async fn deployment(program: &str) {
    let server = Server::start();
    let mut stage = Stage::with(program, server.url(), &["produce 3", "work 1"]).await;
    stage.tell_last("drain").await;
    stage.kill_last();
    stage.record(2).await;
    stage.add("work 1").await;
    stage.expect_no_alert().await;
}

#[tokio::main(flavor = "current_thread")]
async fn long_job(program: &str) {
    let server = Server::start();
    let mut stage = Stage::with(program, server.url(), &["produce 1"]).await;
    stage.add(LONG_JOBS).await;
    stage.expect_no_alert().await;
}
