//! The master is replaced while its replicas lag, with `wait_replicas` and without it.

use std::cell::Cell;
use std::collections::BTreeSet;

use super::*;

#[derive(Clone, Copy)]
enum Fault {
    Killed,
    /// It goes on serving its clients.
    CutOff,
}

/// Producers that push to each key in order, and repeat a push until it succeeds.
#[derive(Default)]
struct Producers {
    acknowledged: Cell<u64>,
    failed: Cell<u64>,
    should_stop: Cell<bool>,
}

impl Producers {
    /// Returns the last number of each key.
    async fn run(&self, fleet: &Fleet) -> Vec<u64> {
        let produce = async |key: u64| {
            let mut number = fleet.pushed;
            while !self.should_stop.get() {
                number += 1;
                let id = number.to_string();
                while fleet.queue.push_once(&key.to_string(), &id, &id).await.is_err() {
                    self.failed.update(|count| count + 1);
                    sleep(100 * MS).await;
                }
                self.acknowledged.update(|count| count + 1);
                sleep(100 * MS).await;
            }
            number
        };
        join_all((0..KEYS).map(produce)).await
    }
}

async fn replace_master(topology: &Topology, fault: Fault, fleet: &Fleet, producers: &Producers) {
    let master = topology.master_of(FIRST_KEY).await;
    let replica = topology.replicas_of(master).await[0];
    // The replicas fall behind, by many pushes and runs unless the queue waits for them.
    run_command(master, &["ACL", "SETUSER", "default", "-psync", "-sync"]).await;
    run_command(master, &["CLIENT", "KILL", "TYPE", "replica"]).await;
    producers.acknowledged.take();
    producers.failed.take();
    let runs = fleet.runs().len();
    let is_behind = async || {
        producers.failed.get() > 3 * KEYS
            || (producers.acknowledged.get() > 3 * KEYS && fleet.runs().len() > runs + 100)
    };
    eventually(TIMEOUT, "the replicas are behind", is_behind).await;
    match (fault, topology) {
        (Fault::Killed, _) => master.kill(),
        (Fault::CutOff, Topology::Sentinels(_)) => {
            run_command(master, &["ACL", "SETUSER", "default", "-ping", "-slaveof", "-replicaof"])
                .await;
        }
        // A test cannot cut the cluster's bus, so it starts the election that would follow.
        (Fault::CutOff, Topology::Cluster(_)) => {
            run_command(replica, &["CLUSTER", "FAILOVER", "FORCE"]).await
        }
    }
    let is_replaced = async || topology.master_of(FIRST_KEY).await.addr() != master.addr();
    eventually(6 * TIMEOUT, "there is a new master", is_replaced).await;
    producers.acknowledged.take();
    eventually(6 * TIMEOUT, "pushes succeed", async || producers.acknowledged.get() > 20 * KEYS)
        .await;
    producers.should_stop.set(true);
}

/// Returns how many acknowledged jobs never ran, and how many runs came after a later job of their key.
async fn damage(topology: Topology, fault: Fault, replicas: u32) -> [usize; 2] {
    let session = topology.session().connect().await.unwrap();
    let mut fleet = match &topology {
        Topology::Cluster(all) => Fleet::waiting_for(replicas, &session, "cluster", all.urls()),
        Topology::Sentinels(all) => {
            Fleet::waiting_for(replicas, &session, all.service(), all.urls())
        }
    };
    // The backlog outlasts the old master, which would otherwise run the jobs that only it has.
    for _ in 0..4 {
        fleet.push_batch().await;
    }
    topology.replicated(topology.master_of(FIRST_KEY).await).await;
    let _worker = fleet.busy_worker().await;
    let producers = Producers::default();
    let (pushed, ()) =
        tokio::join!(producers.run(&fleet), replace_master(&topology, fault, &fleet, &producers));
    fleet.wait_until_empty().await;

    let mut ran = vec![BTreeSet::new(); pushed.len()];
    let mut misordered = 0;
    for [_, _, key, number] in fleet.runs() {
        let ran = &mut ran[usize::try_from(key).unwrap()];
        misordered += usize::from(ran.last() > Some(&number));
        ran.insert(number);
    }
    let lost =
        ran.iter().zip(pushed).map(|(ran, last)| (1..=last).filter(|it| !ran.contains(it)).count());
    [lost.sum(), misordered]
}

async fn assert_option_prevents_damage(start: impl AsyncFn() -> Topology, fault: Fault) {
    let [lost, misordered] = damage(start().await, fault, 0).await;
    println!("without the option, {lost} jobs were lost and {misordered} misordered");
    assert!(lost > 0 && misordered > 0);
    assert_eq!(damage(start().await, fault, 1).await, [0, 0]);
}

async fn sentinels() -> Topology {
    Topology::Sentinels(Sentinels::start().await)
}

async fn cluster() -> Topology {
    Topology::Cluster(Cluster::start(3, 2).await)
}

#[tokio::test]
async fn jobs_survive_a_killed_master_with_sentinel() {
    assert_option_prevents_damage(sentinels, Fault::Killed).await;
}

#[tokio::test]
async fn jobs_survive_an_isolated_master_with_sentinel() {
    assert_option_prevents_damage(sentinels, Fault::CutOff).await;
}

#[tokio::test]
async fn jobs_survive_a_killed_master_in_a_cluster() {
    assert_option_prevents_damage(cluster, Fault::Killed).await;
}

#[tokio::test]
async fn jobs_survive_an_isolated_master_in_a_cluster() {
    assert_option_prevents_damage(cluster, Fault::CutOff).await;
}
