//! `PartitionedQueue` on a cluster of three masters. A job's payload is its duration in milliseconds.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_queue::{JobState, PartitionedQueue, Pushed};
use leasehold_simulation::Cluster;

use super::*;

struct Fleet {
    network: Network,
    cluster: Cluster,
    options: QueueOptions,
    queue: PartitionedQueue,
    /// The key of each run, and how long its job has waited.
    runs: Arc<Mutex<Vec<(String, Duration)>>>,
}

fn play_fleet(options: QueueOptions, scenario: impl AsyncFn(&Fleet) + Send + 'static) {
    play_with(options, async move |scene| {
        let (network, options) = (scene.network.clone(), scene.options.clone());
        let cluster = Cluster::start(&network, "node", 3, 1);
        let queue =
            PartitionedQueue::new(&cluster.session().connect().await.unwrap(), "q", 12).unwrap();
        scenario(&Fleet { network, cluster, options, queue, runs: Arc::default() }).await;
    });
}

impl Fleet {
    /// Pushes a job to each of `count` keys in these partitions. The first master has the first four.
    async fn push(&self, name: &str, partitions: std::ops::Range<usize>, count: usize, ms: u64) {
        let wanted = self.queue.partitions()[partitions].as_ptr_range();
        let keys = (0..).map(|number| format!("{name}{number}"));
        let keys =
            keys.filter(|key| wanted.contains(&std::ptr::from_ref(self.queue.partition(key))));
        join_all(
            keys.take(count).map(async |key| self.queue.push(&key, ms.to_string()).await.unwrap()),
        )
        .await;
    }

    /// A job fails permanently if it exceeds the slots.
    async fn worker(&self, name: &str, slots: usize) -> (Session, JoinHandle<()>) {
        let process = Process::new(name, &self.network);
        let session = process.run(Box::pin(self.cluster.session().connect())).await.unwrap();
        let queue =
            PartitionedQueue::with_options(&session, "q", 12, self.options.clone()).unwrap();
        let (runs, limit) = (self.runs.clone(), Arc::new(tokio::sync::Semaphore::new(slots)));
        let handler = async move |job: Delivery| {
            let _permit = limit.try_acquire().map_err(Failure::permanent)?;
            runs.lock().unwrap().push((job.key().to_owned(), job.age()));
            sleep(MS * str::from_utf8(job.payload())?.parse()?).await;
            Ok(())
        };
        let work =
            async move { process.run(queue.on_error(|_| {}).work(slots, handler)).await.unwrap() };
        (session, tokio::spawn(work))
    }

    /// Sleeps, and returns the waits of the runs since the last call whose keys begin with `name`.
    async fn waits_after(&self, span: Duration, name: &str) -> Vec<Duration> {
        sleep(span).await;
        let runs = std::mem::take(&mut *self.runs.lock().unwrap());
        runs.into_iter().filter(|(key, _)| key.starts_with(name)).map(|(_, wait)| wait).collect()
    }

    async fn first_jobs(&self) -> Vec<StoredJob> {
        let pages = join_all(self.queue.partitions().iter().map(|it| it.first_jobs(None))).await;
        pages.into_iter().flat_map(|page| page.unwrap().jobs).collect()
    }

    async fn claimed(&self) -> usize {
        self.first_jobs().await.iter().filter(|job| job.state == JobState::Running).count()
    }
}

#[test]
fn bad_names_counts_and_slots_are_refused() {
    play(async |_| {
        let session = connect().await;
        for (name, count) in [("", 1), (&*"x".repeat(491), 1), ("q", 0), ("q", 65)] {
            PartitionedQueue::new(&session, name, count).unwrap_err();
        }
        let queue = PartitionedQueue::new(&session, &"x".repeat(490), 64).unwrap();
        queue.work(0, succeed).await.unwrap_err();
        queue.push("", "").await.unwrap_err();
    });
}

#[test]
fn key_is_found_in_its_partition_and_errors_are_reported() {
    for count in [1, 12] {
        play(async move |scene| {
            let reports = scene.reports.clone();
            let queue = PartitionedQueue::new(&connect().await, "q", count).unwrap();
            let queue =
                queue.on_error(move |error| reports.lock().unwrap().push(error.to_string()));
            for expected in [Pushed::Added, Pushed::Known] {
                assert_eq!(queue.push_once("a", "1", "a!").await.unwrap(), expected);
            }
            tokio::time::timeout(SECOND, queue.work(1, obey)).await.unwrap_err();
            assert_eq!(queue.partition("a").status().await.unwrap().blocked_keys, 1);
            assert_eq!((scene.reported("is blocked"), queue.partitions().len()), (1, count));
        });
    }
}

#[test]
fn worker_claims_only_what_it_can_start() {
    for slots in [1, 5, 30] {
        play_fleet(QueueOptions::default().time_limit(11 * SECOND), async move |fleet| {
            fleet.push("a", 0..12, 300, 10_000).await;
            let (session, work) = fleet.worker("worker", slots).await;
            assert_eq!(fleet.waits_after(25 * SECOND, "").await.len(), 3 * slots);
            assert_eq!(fleet.claimed().await, slots);
            join_all(fleet.queue.partitions().iter().map(|it| it.pause(20 * SECOND))).await;
            assert_eq!(fleet.waits_after(19 * SECOND, "").await.len(), 0);
            assert_eq!(fleet.waits_after(5 * SECOND, "").await.len(), slots);
            session.drain(25 * SECOND).await.unwrap();
            work.await.unwrap();
            assert_eq!(fleet.waits_after(SECOND, "").await.len(), 0);
            let left = fleet.first_jobs().await;
            assert_eq!(left.len(), 300 - 4 * slots);
            assert!(left.iter().all(|job| job.state == JobState::Ready && job.attempts == 0));
        });
    }
}

#[test]
fn backlog_uses_all_slots_and_starves_no_other_partition() {
    play_fleet(QueueOptions::default(), async |fleet| {
        fleet.push("backlog", 0..1, 600, 1000).await;
        fleet.worker("worker", 24).await;
        assert_eq!(fleet.waits_after(900 * MS, "").await.len(), 24);
        for _ in 0..5 {
            fleet.push("quiet", 1..12, 5, 1).await;
            assert_eq!(fleet.waits_after(1300 * MS, "quiet").await.len(), 5);
        }
    });
}

#[test]
fn full_worker_passes_its_wake_ups_on() {
    play_fleet(QueueOptions::default(), async |fleet| {
        for name in ["full 1", "full 2", "full 3"] {
            fleet.worker(name, 1).await;
        }
        sleep(SECOND).await;
        fleet.push("long", 0..1, 3, 500_000).await;
        assert_eq!(fleet.waits_after(2 * SECOND, "long").await.len(), 3);
        fleet.worker("idle", 4).await;
        for partition in 1..12 {
            sleep(270 * MS).await;
            fleet.push("short", partition..partition + 1, 1, 1).await;
        }
        let waits = fleet.waits_after(2 * SECOND, "short").await;
        assert!(waits.len() == 11 && waits.iter().all(|wait| *wait < 150 * MS), "{waits:?}");
    });
}

#[test]
fn failing_master_starves_no_other_partition_and_recovers() {
    for (is_frozen, slots) in [(false, 2), (false, 12), (true, 2), (true, 12)] {
        play_fleet(QueueOptions::default(), async move |fleet| {
            fleet.push("failing", 0..4, 20 * slots, 1000).await;
            fleet.worker("worker", slots).await;
            sleep(1500 * MS).await;
            let master = &fleet.cluster.nodes()[0];
            match is_frozen {
                true => master.silence_process("worker", MINUTE),
                false => master.restart(MINUTE),
            }
            fleet.push("healthy", 4..12, 40 * slots, 1000).await;
            fleet.waits_after(10 * SECOND, "").await;
            let runs = fleet.waits_after(20 * SECOND, "healthy").await.len();
            assert!(runs >= 18 * slots, "{runs} runs in {slots} slots");
            sleep(3 * MINUTE).await;
            assert_eq!(fleet.first_jobs().await, []);
            fleet.push("later", 0..1, slots, 1000).await;
            assert_eq!(fleet.waits_after(500 * MS, "later").await.len(), slots);
        });
    }
}

#[test]
fn master_without_replicas_delays_no_other_and_recovers() {
    play_fleet(QueueOptions::default().wait_replicas(1, 2 * SECOND), async |fleet| {
        let [lonely, healthy, _, replica] = fleet.cluster.nodes() else { panic!("four nodes") };
        fleet.cluster.add_replica(healthy, replica);
        fleet.push("stuck", 0..4, 4, 1).await;
        fleet.worker("worker", 2).await;
        assert_eq!(fleet.waits_after(20 * SECOND, "").await, [SECOND; 0]);
        for _ in 0..30 {
            fleet.push("healthy", 4..8, 2, 500).await;
            assert_eq!(fleet.waits_after(100 * MS, "healthy").await.len(), 2);
            sleep(600 * MS).await;
        }
        fleet.cluster.add_replica(lonely, replica);
        assert_eq!(fleet.waits_after(3 * SECOND, "stuck").await.len(), 4);
        fleet.push("later", 0..1, 2, 1000).await;
        assert_eq!(fleet.waits_after(100 * MS, "later").await.len(), 2);
    });
}

/// A partition that stayed stalled would claim its next job without a slot.
#[test]
fn outage_of_an_idle_worker_leaves_no_stall() {
    play_fleet(QueueOptions::default(), async |fleet| {
        fleet.worker("worker", 1).await;
        sleep(SECOND).await;
        fleet.cluster.nodes()[0].restart(70 * SECOND);
        sleep(90 * SECOND).await;
        fleet.push("a", 0..4, 12, 10_000).await;
        assert_eq!(fleet.waits_after(500 * MS, "").await.len(), 1);
        assert_eq!(fleet.claimed().await, 1);
    });
}

#[test]
fn full_worker_leaves_stalled_partitions_to_others() {
    play_fleet(QueueOptions::default().wait_replicas(1, 2 * SECOND), async |fleet| {
        let nodes = fleet.cluster.nodes();
        fleet.cluster.add_replica(&nodes[1], &nodes[3]);
        fleet.push("stuck", 0..1, 10, 1).await;
        fleet.worker("worker", 1).await;
        sleep(10 * SECOND).await;
        fleet.push("long", 4..5, 1, 500_000).await;
        assert_eq!(fleet.waits_after(20 * SECOND, "long").await.len(), 1);
        for _ in 0..10 {
            assert_eq!(fleet.claimed().await, 1);
            sleep(500 * MS).await;
        }
    });
}

#[test]
fn short_lived_workers_reach_every_partition() {
    play_fleet(QueueOptions::default(), async |fleet| {
        fleet.push("a", 0..12, 600, 400).await;
        for number in 0..30 {
            let (session, _) = fleet.worker(&format!("worker {number}"), 1).await;
            sleep(1500 * MS).await;
            session.drain(SECOND).await.unwrap();
        }
        let runs = fleet.runs.lock().unwrap();
        let served = runs.iter().map(|(key, _)| std::ptr::from_ref(fleet.queue.partition(key)));
        assert_eq!(BTreeSet::from_iter(served).len(), 12);
    });
}

#[test]
fn work_returns_only_when_a_delayed_finish_is_recorded() {
    play_fleet(QueueOptions::default(), async |fleet| {
        fleet.push("a", 0..1, 1, 1000).await;
        let (session, work) = fleet.worker("worker", 1).await;
        sleep(500 * MS).await;
        fleet.cluster.nodes()[0].restart(8 * SECOND);
        let ended = async {
            work.await.unwrap();
            assert_eq!(fleet.first_jobs().await, []);
        };
        tokio::join!(session.drain(25 * SECOND), ended).0.unwrap();
    });
}
