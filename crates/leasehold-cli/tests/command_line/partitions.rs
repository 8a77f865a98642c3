//! A partitioned queue on a real cluster, with the guide's commands.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join_all, ready};
use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, PartitionedQueue, Session};
use leasehold_tests::eventually;
use leasehold_tests::topology::Cluster;

use crate::running::PATIENCE;
use crate::snippets::{page, sh, snippet, succeeds};

const KEYS: usize = 120;

/// The ids of each key's runs.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<BTreeMap<String, Vec<u32>>>>);

impl Log {
    fn note(&self, job: &Delivery) -> Result<(), Failure> {
        self.0
            .lock()
            .expect("unpoisoned")
            .entry(job.key().into())
            .or_default()
            .push(job.id().parse()?);
        Ok(())
    }

    async fn assert_each_key_runs(&self, jobs: u32) {
        let runs =
            || self.0.lock().expect("unpoisoned").values().flatten().copied().collect::<Vec<_>>();
        let expected = Vec::from_iter(0..jobs).repeat(KEYS);
        eventually(PATIENCE, "all jobs run", async || runs().len() >= expected.len()).await;
        assert_eq!(runs(), expected);
    }
}

async fn connect(cluster: &Cluster) -> Session {
    Box::pin(Session::cluster_builder(cluster.urls()).expect("valid").connect())
        .await
        .expect("a session")
}

async fn push_to_each_key<'a>(id: u32, queue_of: impl Fn(usize) -> &'a JobQueue) {
    let push = async |key: usize| {
        let once =
            async || queue_of(key).push_once(&key.to_string(), &id.to_string(), "").await.is_ok();
        eventually(PATIENCE, "a push", once).await
    };
    join_all((0..KEYS).map(push)).await;
}

#[tokio::test]
async fn names_are_printed_without_a_server() {
    let run = async |rest: &str| {
        let (code, out, _) =
            sh("redis+unix:///missing", &format!("leasehold job-queue partitions {rest}")).await;
        (code, out)
    };
    assert_eq!(run("webhooks 12 acme").await, (0, "webhooks.11of12.32\n".into()));
    assert_eq!(run("webhooks 64").await.1.lines().count(), 64);
    for wrong in ["q 0", "q 65", "'' 1", "q 2 ''"] {
        assert_eq!(run(wrong).await, (64, String::new()), "{wrong}");
    }
}

#[tokio::test]
#[ignore = "needs jq"]
async fn steps_of_the_guide_change_the_count_in_order() {
    let cluster = Cluster::start(3, 0).await;
    let (url, page) = (cluster.nodes()[0].url(), page("queue_partitions"));
    let origins = Vec::from_iter(page.split('`').filter(|it| it.starts_with("OLD=")));
    assert_eq!(origins.len(), 3);
    for origin in origins {
        let session = connect(&cluster).await;
        let names = succeeds(&url, &format!("{origin}; echo \"$OLD\"")).await;
        let old = Vec::from_iter(names.lines().map(|name| JobQueue::new(&session, name).unwrap()));
        let new = PartitionedQueue::new(&session, "webhooks", 16).unwrap();
        let log = Log::default();
        let own = log.clone();
        let handler = move |job| ready(own.note(&job));
        let warns = async || {
            sh(&url, "leasehold --cluster job-queue status").await.2.contains("out of order")
        };
        push_to_each_key(0, |key| &old[key % old.len()]).await;
        assert!(!warns().await);
        succeeds(&url, &snippet("queue_partitions", "7d")).await;
        let third = format!("{origin}\n{}", snippet("queue_partitions", "$OLD"));
        let steps = async {
            push_to_each_key(1, |key| new.partition(&key.to_string())).await;
            assert_eq!(warns().await, !origin.contains("seq"));
            assert_eq!(sh(&url, &third).await.1, "false\n");
            tokio::select! {
                _ = join_all(old.iter().map(|queue| queue.work(4, handler.clone()))) => {}
                _ = eventually(PATIENCE, "the third step", async || sh(&url, &third).await.0 == 0) => {}
            }
            log.assert_each_key_runs(2).await;
            session.drain(PATIENCE).await.unwrap();
        };
        tokio::join!(new.work(16, handler.clone()), Box::pin(steps)).0.unwrap();
        join_all(cluster.nodes().iter().map(|node| node.flushall())).await;
    }
}

#[tokio::test]
async fn commands_of_the_guide_find_a_key_and_pause_all_partitions() {
    let cluster = Cluster::start(3, 0).await;
    let queue = PartitionedQueue::new(&connect(&cluster).await, "webhooks", 12).unwrap();
    join_all((0..250).map(|_| queue.push("acme", "paid"))).await;
    let (code, out, said) = sh(&cluster.urls()[0], &snippet("queue_partitions", "10m")).await;
    assert_eq!((code, out.matches("paid").count(), said.lines().count()), (0, 100, 1), "{said}");
    for (key, is_wrong) in [("acme", false), ("globex", true)] {
        let push = format!("leasehold --cluster job-queue push webhooks.11of12.32 {key} x");
        assert_eq!(sh(&cluster.urls()[0], &push).await.2.contains("belongs to"), is_wrong);
    }
    for partition in queue.partitions() {
        assert!(partition.status().await.unwrap().resumes_in.is_some());
    }
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn cluster_grows_to_four_masters_under_traffic() {
    let mut cluster = Cluster::start(3, 0).await;
    let queue =
        PartitionedQueue::new(&connect(&cluster).await, "webhooks", 12).unwrap().on_error(|_| {});
    cluster.add_master().await;
    let (log, has_grown) = (Log::default(), Cell::new(false));
    let own = log.clone();
    // Slower than the pushes, so that backlogs move too.
    let handler = async move |job| {
        tokio::time::sleep(Duration::from_millis(150)).await;
        own.note(&job)
    };
    let grow = async {
        let node = cluster.nodes()[0].addr();
        succeeds("", &format!("redis-cli --cluster rebalance {node} --cluster-use-empty-masters"))
            .await;
        has_grown.set(true);
    };
    let traffic = async {
        let mut pushed = 0;
        while !has_grown.get() {
            push_to_each_key(pushed, |key| queue.partition(&key.to_string())).await;
            tokio::time::sleep(Duration::from_millis(400)).await;
            pushed += 1;
        }
        log.assert_each_key_runs(pushed).await;
    };
    tokio::select! {
        _ = queue.work(32, handler) => panic!("the session is open"),
        _ = async { tokio::join!(grow, traffic) } => {}
    }
    for node in cluster.nodes() {
        assert_eq!(node.keys().await.iter().filter(|key| key.ends_with(b":seen")).count(), 3);
    }
}
