//! A job queue with real worker processes, which are replaced, killed and frozen, and whose server changes.

mod failovers;

use std::collections::BTreeMap;

use futures_util::future::join_all;
use leasehold_queue::{JobQueue, QueueOptions, Session};
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::topology::{Cluster, Sentinels, Topology};
use leasehold_tests::units::MS;
use leasehold_tests::{Server, eventually};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};
use tokio::time::sleep;

const KEYS: u64 = 20;
const JOBS_PER_BATCH: u64 = 30;
const FIRST_KEY: &[u8] = b"lh1:queue:{jobs}";

struct Fleet {
    queue: JobQueue,
    log: NamedTempFile,
    arguments: Vec<String>,
    /// How many jobs each key has got.
    pushed: u64,
}

impl Fleet {
    fn new(session: &Session, topology: &str, urls: Vec<String>) -> Self {
        Self::waiting_for(0, session, topology, urls)
    }

    fn waiting_for(replicas: u32, session: &Session, topology: &str, urls: Vec<String>) -> Self {
        let arguments = [vec![replicas.to_string(), topology.into()], urls].concat();
        let options = QueueOptions::default().wait_replicas(replicas, 100 * MS);
        Self {
            queue: JobQueue::with_options(session, "jobs", options).unwrap(),
            log: NamedTempFile::new().unwrap(),
            arguments,
            pushed: 0,
        }
    }

    /// Pushes 600 jobs, and repeats each push until it succeeds.
    async fn push_batch(&mut self) {
        let push_all = async |key: u64| {
            for number in (self.pushed + 1..=self.pushed + JOBS_PER_BATCH).map(|it| it.to_string())
            {
                let push =
                    async || self.queue.push_once(&key.to_string(), &number, &number).await.is_ok();
                eventually(3 * TIMEOUT, "a push", push).await;
            }
        };
        join_all((0..KEYS).map(push_all)).await;
        self.pushed += JOBS_PER_BATCH;
    }

    /// Starts a worker, and returns when it is running jobs.
    async fn busy_worker(&self) -> Child {
        let mut command = Command::new(env!("CARGO_BIN_EXE_queue_worker"));
        let child =
            command.arg(self.log.path()).args(&self.arguments).kill_on_drop(true).spawn().unwrap();
        let pid = u64::from(child.id().unwrap());
        eventually(TIMEOUT, "it works", async || {
            self.runs().iter().filter(|run| run[0] == pid).count() >= 50
        })
        .await;
        child
    }

    /// The process, token, key and number of each run.
    fn runs(&self) -> Vec<[u64; 4]> {
        let log = std::fs::read_to_string(self.log.path()).unwrap();
        let read =
            |line: &str| Vec::from_iter(line.split(' ').flat_map(str::parse)).try_into().ok();
        log.lines().filter_map(read).collect()
    }

    /// Fails if the backlog stops shrinking. How fast it shrinks depends on the machine.
    async fn wait_until_empty(&self) {
        let mut left = u64::MAX;
        while left > 0 {
            let before = left;
            eventually(6 * TIMEOUT, "the backlog shrinks", async || {
                sleep(100 * MS).await; // Leaves the CPU to the worker.
                left = self.queue.status().await.map_or(before, |status| status.jobs);
                left < before
            })
            .await;
        }
    }

    /// Waits until the queue is empty. Then reads the log as a database would that checks fencing tokens. With
    /// `may_go_back`, the server may have forgotten that jobs had finished.
    async fn assert_order(&self, may_go_back: bool) {
        self.wait_until_empty().await;
        let mut keys = BTreeMap::new();
        for [_, token, key, number] in self.runs() {
            let (fence, last) = keys.entry(key).or_insert((0, 0));
            if token >= *fence || may_go_back {
                assert!(
                    number <= *last + 1 && (may_go_back || number >= *last),
                    "key {key}: {number} after {last}"
                );
                (*fence, *last) = (token, number.max(*last));
            }
        }
        assert!((0..KEYS).all(|key| keys[&key].1 == self.pushed), "{keys:?}");
    }
}

fn signal(worker: &Child, signal: Signal) {
    kill_process(Pid::from_raw(worker.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
}

async fn assert_clean_exit(mut worker: Child) {
    assert!(worker.wait().await.unwrap().success());
}

#[tokio::test]
async fn order_survives_deployment_kill_freeze_and_restart() {
    // Only the process is killed, so the file needs no fsync.
    let server = Server::builder().arg("--appendonly", "yes").arg("--appendfsync", "no").start();
    let mut fleet = Fleet::new(&session(&server.url()).await, "single", vec![server.url()]);
    for fault in [Signal::TERM, Signal::KILL, Signal::STOP] {
        fleet.push_batch().await;
        let old = fleet.busy_worker().await;
        signal(&old, fault);
        let new = fleet.busy_worker().await;
        fleet.assert_order(false).await;
        if fault == Signal::TERM {
            assert_eq!(fleet.runs().len(), 600, "a deployment repeats no job");
        }
        signal(&new, Signal::TERM);
        assert_clean_exit(new).await;
        if fault == Signal::STOP {
            // Its late finishes must not remove the new jobs.
            fleet.push_batch().await;
            signal(&old, Signal::CONT);
            let _other = fleet.busy_worker().await;
            server.restart();
            fleet.push_batch().await;
            fleet.assert_order(false).await;
        }
    }
    assert_eq!(fleet.pushed * KEYS, 3000);
}

#[tokio::test]
async fn queue_survives_a_planned_failover_and_a_move_of_its_slot() {
    let topology = Topology::Cluster(Cluster::start(3, 1).await);
    let Topology::Cluster(cluster) = &topology else { unreachable!() };
    let mut fleet =
        Fleet::new(&topology.session().connect().await.unwrap(), "cluster", cluster.urls());
    fleet.push_batch().await;
    let _worker = fleet.busy_worker().await;
    let to = (cluster.master_of(FIRST_KEY).await + 1) % 3;
    tokio::join!(fleet.push_batch(), cluster.move_slot_of(FIRST_KEY, to));
    cluster.wait_until_stable().await;
    fleet.push_batch().await;
    run_command(topology.replicas_of(&cluster.nodes()[to]).await[0], &["CLUSTER", "FAILOVER"])
        .await;
    eventually(TIMEOUT, "there is a new master", async || cluster.master_of(FIRST_KEY).await != to)
        .await;
    fleet.push_batch().await;
    fleet.assert_order(false).await;
}

/// Sentinel lets the former master accept writes for a moment, so finished jobs can run again.
#[tokio::test]
async fn queue_survives_a_planned_failover_with_sentinel() {
    let topology = Topology::Sentinels(Sentinels::start().await);
    let Topology::Sentinels(all) = &topology else { unreachable!() };
    let mut fleet =
        Fleet::new(&topology.session().connect().await.unwrap(), all.service(), all.urls());
    fleet.push_batch().await;
    topology.replicated(&all.servers()[0]).await;
    let _worker = fleet.busy_worker().await;
    run_command(&all.sentinels()[0], &["SENTINEL", "FAILOVER", all.service()]).await;
    eventually(TIMEOUT, "there is a new master", async || all.master().await != 0).await;
    fleet.queue =
        JobQueue::new(&session(&topology.master_of(FIRST_KEY).await.url()).await, "jobs").unwrap();
    fleet.push_batch().await;
    fleet.assert_order(true).await;
}
