//! Passing permits keep their limit in a cluster and under Sentinel, also after a failover.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold_semaphore::{LockOptions, Name, Semaphore};
use leasehold_tests::eventually;
use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::topology::{Cluster, Sentinels, Topology};
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::crowd::queue_key;
use crate::sessions;

const LIMIT: u32 = 3;

#[derive(Default)]
struct Counts {
    running: AtomicU32,
    most: AtomicU32,
    /// For each session.
    served: [AtomicU32; 3],
    /// The requests that got a permit which an earlier one had used.
    passed: AtomicU32,
    /// A permit shows its trace only in its debug output.
    permits: Mutex<HashSet<String>>,
}

impl Counts {
    /// Waits until every session has served some requests and a permit was passed. Returns the most that ran at once meanwhile.
    async fn most_at_once(&self) -> u32 {
        for count in self.served.iter().chain([&self.most, &self.passed]) {
            count.store(0, Ordering::SeqCst);
        }
        let are_served = async || self.served.iter().all(|it| it.load(Ordering::SeqCst) >= 30);
        eventually(3 * TIMEOUT, "all sessions are served", are_served).await;
        eventually(TIMEOUT, "a permit is passed", async || self.passed.load(Ordering::SeqCst) > 0)
            .await;
        self.most.load(Ordering::SeqCst)
    }
}

/// Two sessions pass their permits, and the third does not.
async fn keep_the_limit(topology: &Topology) {
    let (counts, mut tasks) = (Arc::<Counts>::default(), JoinSet::new());
    let turns = [100 * MS, 100 * MS, Duration::ZERO];
    for (number, session) in sessions::<3>(topology).await.iter().enumerate() {
        let options = LockOptions::default().lease(3 * SECOND);
        let semaphore = Semaphore::with_options(session, Name::in_group("g", "a"), LIMIT, options);
        let semaphore = semaphore.unwrap().passing(turns[number]);
        for _ in 0..5 {
            let (semaphore, counts) = (semaphore.clone(), counts.clone());
            tasks.spawn(async move {
                loop {
                    let Ok(permit) = semaphore.acquire().await else { continue };
                    let is_new = counts.permits.lock().unwrap().insert(format!("{permit:?}"));
                    counts.passed.fetch_add(u32::from(!is_new), Ordering::SeqCst);
                    let running = counts.running.fetch_add(1, Ordering::SeqCst) + 1;
                    counts.most.fetch_max(running, Ordering::SeqCst);
                    sleep(2 * MS).await;
                    counts.running.fetch_sub(1, Ordering::SeqCst);
                    counts.served[number].fetch_add(1, Ordering::SeqCst);
                }
            });
        }
    }
    assert_eq!(counts.most_at_once().await, LIMIT);
    let master = topology.master_of(&queue_key("mutex", "g")).await;
    topology.replicated(master).await;
    master.kill();
    // The new master may lack the last grants.
    counts.most_at_once().await;
    assert!(counts.most_at_once().await <= LIMIT);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passing_permits_keep_the_limit_in_a_cluster() {
    keep_the_limit(&Topology::Cluster(Cluster::start(3, 1).await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passing_permits_keep_the_limit_under_sentinel() {
    keep_the_limit(&Topology::Sentinels(Sentinels::start().await)).await;
}
