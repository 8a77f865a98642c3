//! A job queue whose hash slot was left half moved, or whose keys are on the wrong node.

mod rescues;

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use leasehold::queue::{Delivery, JobState, StoredJob};
use leasehold::{JobQueue, Session};
use leasehold_tests::job_queue::LASTING_KEYS;
use leasehold_tests::topology::Cluster;
use leasehold_tests::units::HOUR;
use leasehold_tests::{Server, acl, eventually};
use redis::{FromRedisValue, ToRedisArgs};
use serde_json::{Value, json};

use crate::running::PATIENCE;
use crate::snippets::{page, sh, succeeds};

const MAIN: &str = "lh1:queue:{webhooks}";
const KEYS: u32 = 60;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/move_queue.sh");

/// The steps of the script, as its usage and the guide show them.
const FINISH: &str = "finish HASH_SLOT SOURCE TARGET";
const REOPEN: &str = "reopen HASH_SLOT SOURCE TARGET";
const ABANDON: &str = "abandon HASH_SLOT SOURCE";
const FETCH: &str = "fetch QUEUE NODE";
const SET_OWNER: &str = "set-owner HASH_SLOT NODE OWNER";
const CLOSE: &str = "close HASH_SLOT NODE";

/// The shell command for a step. Each argument comes from the variable of its name.
fn call(step: &str) -> String {
    let (verb, names) = step.split_once(' ').expect("arguments");
    let arguments = Vec::from_iter(names.split(' ').map(|name| format!("\"${name}\"")));
    format!("'{SCRIPT}' {verb} {}", arguments.join(" "))
}

pub(crate) fn ask<T: FromRedisValue>(server: &Server, words: impl ToRedisArgs) -> T {
    redis::Cmd::new().arg(words).query(&mut server.client()).expect("a reply")
}

/// Node 0 owns all slots at first. The `other` master has none, like one that was just added.
struct Scene {
    cluster: Cluster,
    other: usize,
    queue: JobQueue,
    slot: u16,
    runs: Arc<Mutex<Vec<(String, u32)>>>,
}

impl Scene {
    async fn start(replicas: usize) -> Self {
        let mut cluster = Cluster::start(1, replicas).await;
        let other = cluster.add_master().await;
        let builder = Session::cluster_builder(cluster.urls()).expect("valid");
        let session = Box::pin(builder.connect()).await.expect("a session");
        let queue = JobQueue::new(&session, "webhooks").expect("valid").on_error(|_| {});
        let slot = ask(&cluster.nodes()[0], ("CLUSTER", "KEYSLOT", "webhooks"));
        Self { cluster, other, queue, slot, runs: Arc::default() }
    }

    fn owner(&self) -> &Server {
        &self.cluster.nodes()[0]
    }

    fn other(&self) -> &Server {
        &self.cluster.nodes()[self.other]
    }

    async fn push(&self, ids: std::ops::Range<u32>) {
        for id in ids.map(|it| it.to_string()) {
            let push = async |key| {
                let key = format!("key \"{key}\"\n");
                let once = async || self.queue.push_once(&key, &id, [0xff; 80]).await.is_ok();
                eventually(PATIENCE, "a push", once).await
            };
            join_all((0..KEYS).map(push)).await;
        }
    }

    fn work(&self) {
        let (queue, runs) = (self.queue.clone(), self.runs.clone());
        let note = async move |job: Delivery| {
            runs.lock().expect("unpoisoned").push((job.key().into(), job.id().parse()?));
            Ok(())
        };
        #[expect(clippy::disallowed_methods, reason = "it ends with the test")]
        tokio::spawn(async move { queue.work(16, note).await });
    }

    /// Each key has to run exactly these jobs.
    async fn assert_runs(&self, ids: &[u32]) {
        let is_empty = async || self.queue.status().await.is_ok_and(|it| it == Default::default());
        eventually(PATIENCE, "the queue is empty", is_empty).await;
        let mut runs = std::mem::take(&mut *self.runs.lock().expect("unpoisoned"));
        runs.sort_by_key(|(key, _)| key.clone());
        assert_eq!(Vec::from_iter(runs.into_iter().map(|it| it.1)), ids.repeat(KEYS as usize));
    }

    /// Moves these keys of the queue, and one of its three fencing tokens.
    async fn half_move(&self, suffixes: &[&str]) {
        let tokens = [0, 1, 2].map(|key| format!("lh1:fair:{{webhooks}}=key \"{key}\"\n:token"));
        tokens.iter().for_each(|token| ask(self.owner(), ("SET", token, 1)));
        self.cluster.begin_move(MAIN.as_bytes(), self.other).await;
        let keys = Vec::from_iter(suffixes.iter().map(|it| format!("{MAIN}{it}")));
        let port = self.other().addr().port();
        ask::<()>(
            self.owner(),
            ("MIGRATE", "127.0.0.1", port, "", 0, 5000, "KEYS", &tokens[0], keys),
        );
    }

    /// Then makes the first node the plain owner again, as `--cluster fix` or a failover does.
    async fn strand(&self, suffixes: &[&str]) {
        self.half_move(suffixes).await;
        ask::<()>(self.owner(), ("CLUSTER", "SETSLOT", self.slot, "STABLE"));
    }

    /// Pushes these jobs and moves the queue. Then the owner is like a promoted replica that has missed both.
    async fn fail_over_without(&self, ids: std::ops::Range<u32>) {
        let keys = LASTING_KEYS[..4].iter().map(|it| format!("{MAIN}{it}"));
        let dumps =
            Vec::from_iter(keys.map(|key| (ask::<Vec<u8>>(self.owner(), ("DUMP", &key)), key)));
        self.push(ids).await;
        self.strand(&LASTING_KEYS).await;
        dumps.into_iter().for_each(|(dump, key)| ask(self.owner(), ("RESTORE", key, 0, dump)));
    }

    fn stray_keys(&self) -> u32 {
        ask(self.other(), ("CLUSTER", "COUNTKEYSINSLOT", self.slot))
    }

    fn with_variables(&self, script: &str) -> String {
        let (source, target) = (self.owner().addr(), self.other().addr());
        let nodes = format!("SOURCE={source} TARGET={target} NODE={target}");
        format!("QUEUE=webhooks HASH_SLOT={} {nodes}\n{script}", self.slot)
    }

    async fn leasehold(&self, arguments: &str) -> (i32, String, String) {
        let script = self.with_variables(&format!("leasehold --cluster {arguments}"));
        sh(&self.owner().url(), &script).await
    }

    async fn follow_guide(&self, step: &str) -> String {
        succeeds(&self.owner().url(), &self.with_variables(&call(step))).await
    }
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn half_moved_slot_is_named_and_finished_under_traffic() {
    let scene = Scene::start(0).await;
    scene.push(0..5).await;
    scene.half_move(&[":jobs"]).await;
    scene.work();
    let (code, out, _) = scene.leasehold("doctor").await;
    let open = format!("the slot {} is migrating", scene.slot);
    assert!(code == 0 && out.contains(&open) && out.contains("fix` under traffic"), "{out}");
    for (line, expected) in [("status webhooks", 69), ("repair webhooks --from $NODE", 1)] {
        let (code, _, said) = scene.leasehold(&format!("job-queue {line}")).await;
        assert!(code == expected && said.contains(&open), "{said}");
    }
    tokio::join!(scene.push(5..7), scene.follow_guide(FINISH));
    scene.assert_runs(&[0, 1, 2, 3, 4, 5, 6]).await;
    let (_, out, _) = scene.leasehold("doctor").await;
    assert!(out.contains("no slot is open") && out.contains("Redis can hide"), "{out}");
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn stranded_queue_is_named_and_runs_once() {
    let scene = Scene::start(1).await;
    scene.push(0..5).await;
    scene.strand(&["", ":jobs", ":due", ":oldest", ":seen"]).await;
    scene.work();
    scene.push(5..6).await;
    scene.assert_runs(&[5]).await;
    let fix = format!("redis-cli --cluster fix {} --cluster-yes", scene.owner().addr());
    let (code, out, _) = scene.leasehold("doctor").await;
    assert!(code == 0 && out.contains("\"webhooks\" has keys on"), "{out}");
    let node = scene.other().addr().to_string();
    for name in ["", "webhooks"] {
        let (code, out, said) = scene.leasehold(&format!("job-queue status {name} -o json")).await;
        let found: Value = serde_json::from_str(&out).expect(&said);
        assert_eq!(
            found["strays"],
            json!([{"queue": "webhooks", "node": node, "slot": scene.slot}])
        );
        assert!(code == 0 && found["queues"][0]["damaged"] == true && said.contains("--from"));
    }
    assert!(scene.follow_guide(FETCH).await.contains("brought back 300 jobs"));
    scene.assert_runs(&[0, 1, 2, 3, 4]).await;
    assert!(scene.follow_guide(FETCH).await.contains("brought back 0 jobs"));
    scene.follow_guide(CLOSE).await;
    succeeds("", &fix).await;
    scene.assert_runs(&[]).await;
}

/// `fix` gives the slot to the node with the most keys, and then fails to move the rest. The former owner still lists the slot
/// as migrating. The test sends `fix`'s commands itself, and to the former owner first: a node that hears of the new owner before
/// it has given up the slot deletes its keys.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn jobs_are_fetched_from_a_former_owner() {
    let scene = Scene::start(0).await;
    scene.push(0..5).await;
    scene.half_move(&[]).await;
    let new_owner: String = ask(scene.other(), ("CLUSTER", "MYID"));
    let mut give_up = redis::pipe();
    give_up.cmd("CLUSTER").arg(("DELSLOTS", scene.slot));
    give_up.cmd("CLUSTER").arg(("SETSLOT", scene.slot, "NODE", &new_owner));
    give_up.cmd("CLUSTER").arg(("SETSLOT", scene.slot, "IMPORTING", &new_owner));
    give_up.atomic().exec(&mut scene.owner().client()).unwrap();
    ask::<()>(scene.other(), ("CLUSTER", "SETSLOT", scene.slot, "NODE", &new_owner));
    assert!(ask::<String>(scene.owner(), ("CLUSTER", "NODES")).contains("->-"));
    scene.cluster.wait_until_stable().await;
    let (_, out, _) = scene.leasehold("doctor").await;
    assert!(out.contains("has keys on") && !out.contains("is migrating"), "{out}");
    let (code, _, said) = sh(&scene.owner().url(), &scene.with_variables(&call(ABANDON))).await;
    assert!(code == 1 && said.contains("does not own"), "that would hide the jobs: {said}");
    for step in [FETCH, CLOSE] {
        let script = format!("NODE=$SOURCE\n{}", call(step));
        succeeds(&scene.owner().url(), &scene.with_variables(&script)).await;
    }
    scene.work();
    scene.assert_runs(&[0, 1, 2, 3, 4]).await;
}

/// `fetch` copies no delays, so each timer runs once more, and its handler postpones it again.
#[tokio::test]
async fn stranded_timers_are_fetched_and_postponed_again() {
    let scene = Scene::start(0).await;
    scene.push(0..1).await;
    let postpone_all = async || {
        let postpone = async |_| Err(leasehold::queue::Failure::not_yet(HOUR));
        let is_delayed = |job: &StoredJob| matches!(job.state, JobState::Delayed(_));
        let all_wait = async || {
            let page = scene.queue.first_jobs(None).await;
            page.is_ok_and(|it| it.jobs.into_iter().filter(is_delayed).count() == KEYS as usize)
        };
        tokio::select! {
            _ = scene.queue.work(16, postpone) => panic!("the session is open"),
            _ = eventually(PATIENCE, "all jobs wait", all_wait) => {}
        }
    };
    postpone_all().await;
    scene.strand(&LASTING_KEYS).await;
    assert!(scene.follow_guide(FETCH).await.contains("brought back 60 jobs"));
    postpone_all().await;
    assert_eq!(scene.queue.failed_jobs(None).await.unwrap().jobs, []);
    assert!(scene.leasehold("job-queue keys webhooks").await.1.contains("retry in"));
}

/// The owner is a promoted replica that lacks the last pushes, so it gives their numbers to new jobs.
#[tokio::test]
async fn pushes_to_an_outdated_owner_overwrite_no_fetched_job() {
    let scene = Scene::start(0).await;
    scene.push(0..2).await;
    scene.fail_over_without(2..40).await;
    scene.push(40..41).await;
    tokio::join!(scene.push(41..90), scene.follow_guide(FETCH));
    scene.work();
    scene.assert_runs(&Vec::from_iter(0..90)).await;
}

/// The first repair gives the older jobs the higher numbers.
#[tokio::test]
async fn newer_stray_jobs_stay_behind_those_of_a_plain_repair() {
    for loses_ages in [false, true] {
        let scene = Scene::start(0).await;
        scene.push(0..2).await;
        scene.fail_over_without(2..4).await;
        ask::<()>(scene.owner(), ("DEL", MAIN));
        scene.queue.pause(PATIENCE).await.unwrap();
        scene.queue.repair(|_| {}).await.unwrap();
        if loses_ages {
            ask::<()>(scene.owner(), ("DEL", format!("{MAIN}:oldest")));
        }
        scene.follow_guide(FETCH).await;
        scene.work();
        scene.assert_runs(&[0, 1, 2, 3]).await;
    }
}

#[tokio::test]
async fn any_keys_may_be_on_the_wrong_node() {
    let scene = Scene::start(0).await;
    scene.work();
    for moved in 1..16 {
        let suffixes = (0..4).filter(|bit| moved >> bit & 1 == 1).map(|bit| LASTING_KEYS[bit]);
        let first = moved * 3;
        scene.queue.pause(PATIENCE).await.unwrap();
        scene.push(first..first + 2).await;
        scene.strand(&Vec::from_iter(suffixes)).await;
        scene.push(first + 2..first + 3).await;
        scene.follow_guide(FETCH).await;
        assert_eq!(scene.stray_keys(), 0);
        scene.assert_runs(&[first, first + 1, first + 2]).await;
    }
}

#[tokio::test]
async fn node_has_to_be_another_master_that_imports_the_slot() {
    let scene = Scene::start(1).await;
    scene.push(0..1).await;
    scene.strand(&LASTING_KEYS).await;
    scene.queue.pause(PATIENCE).await.unwrap();
    assert_eq!(scene.leasehold("job-queue repair webhooks").await.0, 1, "the jobs are not back");
    ask::<()>(scene.other(), ("CLUSTER", "SETSLOT", scene.slot, "STABLE"));
    let foreign = Server::start();
    for node in [scene.owner(), &scene.cluster.nodes()[1], &foreign] {
        let line = format!("job-queue repair webhooks --from {}", node.addr());
        assert_eq!(scene.leasehold(&line).await.0, 64);
    }
    let (code, _, said) = scene.leasehold("job-queue repair webhooks --from $NODE").await;
    assert!(
        code == 1 && !ask::<String>(scene.other(), ("CLUSTER", "NODES")).contains('['),
        "{said}"
    );
    ask::<()>(scene.other(), Vec::from_iter(said.rsplit(": ").next().unwrap().split_whitespace()));
    let from = || scene.leasehold("job-queue repair webhooks --from $NODE");
    let (one, another) = tokio::join!(from(), from());
    assert!([[0, 0], [0, 75], [75, 0]].contains(&[one.0, another.0]), "{one:?} {another:?}");
    assert_eq!(scene.queue.status().await.unwrap().jobs, u64::from(KEYS));
}

#[tokio::test]
async fn stray_keys_stay_until_the_owner_and_its_replica_have_all() {
    let scene = Scene::start(1).await;
    scene.push(0..5).await;
    scene.strand(&LASTING_KEYS).await;
    scene.queue.pause(PATIENCE).await.unwrap();
    let (replica, before) = (&scene.cluster.nodes()[1], scene.stray_keys());
    let replication = || ask::<String>(scene.owner(), ("INFO", "replication"));
    let fails_with = async |text| {
        let (code, _, said) = scene.leasehold("job-queue repair webhooks --from $NODE").await;
        let is_refused = code == 69 && said.contains(text) && said.contains("before you resume");
        assert!(is_refused, "no \"{text}\" in {said}{}", replication());
        assert_eq!(scene.stray_keys(), before);
    };
    ask::<()>(scene.owner(), ("CONFIG", "SET", "maxmemory", 1));
    fails_with("memory").await;
    ask::<()>(scene.owner(), ("CONFIG", "SET", "maxmemory", 0));
    eventually(PATIENCE, "the replica is linked", async || replication().contains("state=online"))
        .await;
    // Beside the tests of signals, a frozen process can get a SIGCONT. A paused replica still applies nothing.
    ask::<()>(replica, ("CLIENT", "PAUSE", 16_000, "ALL"));
    replica.freeze();
    fails_with("0 of 1").await;
    replica.thaw();
    assert_eq!(scene.queue.status().await.unwrap().jobs, 300, "the repeat has to skip these");
    scene.follow_guide(FETCH).await;
    scene.work();
    scene.assert_runs(&[0, 1, 2, 3, 4]).await;
}

#[tokio::test]
async fn documented_permissions_are_checked_and_enough() {
    let scene = Scene::start(0).await;
    scene.push(0..1).await;
    scene.strand(&LASTING_KEYS).await;
    scene.queue.pause(PATIENCE).await.unwrap();
    let change = async |rule: &str| {
        join_all(scene.cluster.nodes().iter().map(|node| acl::change(node, "app", rule))).await;
        join_all(scene.cluster.nodes().iter().map(|it| acl::change(it, "app", "+cluster|slots")))
            .await
    };
    join_all(scene.cluster.nodes().iter().map(|node| acl::user(node, "app", ""))).await;
    change("+asking").await;
    let url = acl::url(scene.owner(), "app");
    succeeds(&url, "leasehold --cluster job-queue status webhooks").await;
    assert!(succeeds(&url, "leasehold --cluster doctor").await.contains("unknown: open slots"));
    let page = page("operations");
    let rules = page.split("`repair --from` needs `").nth(1).unwrap().split('`').next().unwrap();
    join_all(rules.split(' ').map(&change)).await;
    let repair = scene.with_variables("leasehold --cluster job-queue repair webhooks --from $NODE");
    for rule in rules.split(' ') {
        change(&rule.replace('+', "-")).await;
        let (code, _, said) = sh(&url, &repair).await;
        assert!(code == 69 && said.contains(&rule[1..]), "{rule}: {said}");
        assert!(!ask::<bool>(scene.owner(), ("EXISTS", format!("{MAIN}:jobs"))), "{rule}");
        change(rule).await;
    }
    assert!(succeeds(&url, &repair).await.contains("60 jobs"));
}

#[tokio::test]
async fn status_prints_the_rest_while_a_master_is_down() {
    let cluster = Cluster::start(3, 0).await;
    let url = cluster.nodes()[0].url();
    let names = cluster.name_for_each_master("q").await;
    for (node, name) in cluster.nodes().iter().zip(&names) {
        ask::<()>(node, ("CONFIG", "SET", "cluster-require-full-coverage", "no"));
        succeeds(&url, &format!("leasehold --cluster job-queue push {name} a b")).await;
    }
    cluster.nodes()[2].kill();
    let (code, out, said) = sh(&url, "leasehold --cluster job-queue status").await;
    assert!(code == 69 && said.contains(&cluster.nodes()[2].addr().to_string()), "{said}");
    assert!(names[..2].iter().all(|name| out.contains(name)), "{out}");
    succeeds(&url, &format!("leasehold --cluster job-queue status {}", names[0])).await;
}

#[tokio::test]
async fn status_is_quiet_without_the_permission_to_search() {
    let cluster = Cluster::start(2, 0).await;
    for node in cluster.nodes() {
        acl::user(node, "app", "").await;
        acl::change(node, "app", "+cluster|slots").await;
    }
    let url = acl::url(&cluster.nodes()[0], "app");
    succeeds(&url, "leasehold --cluster job-queue push webhooks a b").await;
    let (code, _, said) = sh(&url, "leasehold --cluster job-queue status webhooks").await;
    // On a busy machine, the other master can miss its timeout.
    assert!(code == 0 && said.lines().all(|line| line.ends_with("is slow")), "{said}");
    let found = succeeds(&url, "leasehold --cluster doctor").await;
    assert!(found.contains("unknown: job queues on the wrong node"), "{found}");
}
