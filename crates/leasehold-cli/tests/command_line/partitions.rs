//! A partitioned queue on a real cluster, with the guide's commands.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join_all, ready};
use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, PartitionedQueue, QueueOptions, Session};
use leasehold_tests::eventually;
use leasehold_tests::scene::run_command;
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

    fn runs(&self) -> Vec<u32> {
        self.0.lock().expect("unpoisoned").values().flatten().copied().collect()
    }

    async fn assert_each_key_runs(&self, jobs: u32) {
        let expected = Vec::from_iter(0..jobs).repeat(KEYS);
        eventually(PATIENCE, "all jobs run", async || self.runs().len() >= expected.len()).await;
        assert_eq!(self.runs(), expected);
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
        let third = format!("{origin}\n{}", snippet("queue_partitions", "dead_letters"));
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

async fn paused(queue: &PartitionedQueue) -> BTreeSet<usize> {
    let mut indices = BTreeSet::new();
    for (index, partition) in queue.partitions().iter().enumerate() {
        if partition.status().await.expect("a status").resumes_in.is_some() {
            indices.insert(index);
        }
    }
    indices
}

#[tokio::test]
#[ignore = "needs jq"]
async fn change_of_count_waits_for_failing_keys() {
    let cluster = Cluster::start(3, 0).await;
    let (url, session) = (cluster.nodes()[0].url(), connect(&cluster).await);
    let options = QueueOptions::default().dead_letters();
    let old =
        PartitionedQueue::with_options(&session, "webhooks", 2, options).unwrap().on_error(|_| {});
    let new = PartitionedQueue::new(&session, "webhooks", 16).unwrap();
    let step = async |mark| {
        let origin = "OLD=$(leasehold job-queue partitions webhooks 2)";
        sh(&url, &format!("{origin}\n{}", snippet("queue_partitions", mark))).await
    };
    let [delayed, dead, unstarted] = ["acme", "dead", "-o'dd \\ \"kéy\"\n"];
    let fail = async move |job: Delivery| match job.key() == dead {
        true => Err(Failure::permanent("gone")),
        false => Err(Failure::retry_after(Duration::MAX, "down")),
    };
    for key in [delayed, dead] {
        old.push(key, "").await.unwrap();
        let has_failed = async || {
            old.partition(key).failed_jobs(None).await.unwrap().jobs.iter().any(|it| it.key == key)
        };
        tokio::select! {
            _ = old.work(2, fail) => panic!("the session is open"),
            _ = eventually(PATIENCE, "the job fails", has_failed) => {}
        }
    }
    old.push(unstarted, "").await.unwrap();
    succeeds(&url, &snippet("queue_partitions", "7d")).await;
    assert_eq!(step("dead_letters").await.1, "false\n");

    for key in [delayed, unstarted] {
        old.partition(key).clear(key).await.unwrap();
    }
    assert_eq!(step("dead_letters").await.1, "false\n");
    assert_eq!(paused(&new).await.len(), 16);

    let last = format!("$(leasehold job-queue partitions webhooks 2 {dead})");
    succeeds(&url, &format!("leasehold --cluster job-queue delete {last} --dead")).await;
    let (_, out, said) = step("dead_letters").await;
    assert!(out.starts_with("true\n"), "{said}");
    assert_eq!(paused(&new).await, [].into());
}

#[tokio::test]
#[ignore = "needs jq"]
async fn nothing_resumes_unless_all_old_queues_are_empty() {
    let cluster = Cluster::start(1, 0).await;
    let (node, session) = (&cluster.nodes()[0], connect(&cluster).await);
    let queue = |name| JobQueue::new(&session, name).unwrap();
    let large = queue("large");
    push_to_each_key(0, |_| &large).await;
    queue("nul").push("a\0b", "").await.unwrap();
    queue("damaged").push("a", "").await.unwrap();
    run_command(node, &["DEL", "lh1:queue:{damaged}:oldest"]).await;
    run_command(node, &["SET", "lh1:queue:{unreadable}:oldest", "foreign"]).await;
    succeeds(&node.url(), &snippet("queue_partitions", "7d")).await;
    let new = PartitionedQueue::new(&session, "webhooks", 16).unwrap();
    for old in ["", "large", "nul", "damaged", "unreadable\nempty"] {
        let script = format!("OLD='{old}'\n{}", snippet("queue_partitions", "dead_letters"));
        assert_ne!(sh(&node.url(), &script).await.0, 0, "{old}");
        assert_eq!(paused(&new).await.len(), 16, "{old}");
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

/// A command that got another spelling would succeed, because any name is a valid, empty queue.
#[tokio::test]
#[ignore = "needs jq"]
async fn commands_keep_backslashes_quotes_and_spaces_in_names() {
    let cluster = Cluster::start(1, 0).await;
    let (url, session) = (cluster.nodes()[0].url(), connect(&cluster).await);
    let page = page("queue_partitions");
    for name in [r"CORP\jobs", r#" o'dd  "jobs" \n"#] {
        let quoted = format!("'{}'", name.replace('\'', r"'\''"));
        let rename = |script: &str| script.replace("webhooks", &quoted);
        let step = |mark: &str| rename(&snippet("queue_partitions", mark));
        let new = PartitionedQueue::new(&session, name, 16).unwrap();
        for origin in page.split('`').filter(|it| it.starts_with("OLD=")).map(rename) {
            let names = succeeds(&url, &format!("{origin}; printf '%s' \"$OLD\"")).await;
            assert!(names.lines().all(|it| it.starts_with(name)), "{names}");
            let old = JobQueue::new(&session, names.lines().last().unwrap()).unwrap();
            old.push("acme", "").await.unwrap();
            succeeds(&url, &step("7d")).await;
            let third = format!("{origin}\n{}", step("dead_letters"));
            assert_eq!(sh(&url, &third).await.1, "false\n", "{origin}");
            assert_eq!(paused(&new).await.len(), 16, "{origin}");
            old.clear("acme").await.unwrap();
            succeeds(&url, &third).await;
            assert!(paused(&new).await.is_empty(), "{origin}");
        }
        let queue = PartitionedQueue::new(&session, name, 12).unwrap();
        queue.push("acme", "paid").await.unwrap();
        assert!(succeeds(&url, &step("10m")).await.contains("paid"), "{name}");
        assert_eq!(paused(&queue).await.len(), 12, "{name}");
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
            // The backlog needs a bound, because a rebalance can take minutes on a busy machine.
            let has_room = async || pushed as usize * KEYS <= log.runs().len() + 10 * KEYS;
            eventually(PATIENCE, "jobs run during the rebalance", has_room).await;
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
