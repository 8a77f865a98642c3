//! Job queues. Each version reads, repairs and runs what the other has stored.

mod partitions;
mod repair;
mod timers;
mod wake_ups;

use std::collections::BTreeSet;

use leasehold_tests::eventually;
use tempfile::NamedTempFile;

use crate::fleet::{Client, Fleet, PATIENCE, both_ways};

const KEYS: &str = "blocked 1 Blocked 1 0 never, crashed 1 Running 0 2 -, \
                    delayed 1 Delayed 1 0 later, waiting 1 Ready 0 0 -";
const FAILED: &str =
    "blocked 1 Blocked 1 0 never, dead 1 Dead 1 0 never, delayed 1 Delayed 1 0 later";
const EMPTY: &str = "0 0 0 0 0 false";

/// The runs of all workers.
struct Log(NamedTempFile);

impl Log {
    async fn of(workers: &mut [&mut Client]) -> Self {
        let file = NamedTempFile::new().expect("a file");
        for worker in workers {
            worker.run(&format!("queue work {}", file.path().display())).await;
        }
        Self(file)
    }

    /// The key, id, attempt and process of each run. Only the keys are sorted.
    fn runs(&self) -> Vec<Vec<String>> {
        let text = std::fs::read_to_string(self.0.path()).expect("the file");
        let mut runs: Vec<Vec<_>> =
            text.lines().map(|line| line.split(' ').map(String::from).collect()).collect();
        runs.sort_by_key(|run| run[0].clone());
        runs
    }

    fn attempts(&self) -> String {
        Vec::from_iter(self.runs().iter().map(|run| run[..3].join(" "))).join(", ")
    }
}

async fn sees(client: &mut Client, command: &str, text: &str) {
    eventually(PATIENCE, text, async || client.ask(command).await.contains(text)).await;
}

async fn push_two(client: &mut Client, key: &str) {
    for id in 1..=2 {
        assert_eq!(client.ask(&format!("queue push {key} {id}")).await, "Added");
    }
}

/// Lets A leave a paused queue with a key in each state.
async fn store_every_state(fleet: &Fleet) {
    let mut a = fleet.a("queue").await;
    assert_eq!(a.ask("queue push dead 1").await, "Added");
    let mut worker = fleet.a("queue").await;
    worker.run("queue bury").await;
    sees(&mut a, "queue failed", "Dead").await;
    drop(worker);
    for key in ["blocked", "crashed", "delayed"] {
        push_two(&mut a, key).await;
    }
    for crashes in 0..=2 {
        let mut worker = fleet.a("queue").await;
        worker.run("queue fail").await;
        sees(&mut a, "queue keys", &format!("crashed 1 Running 0 {crashes}")).await;
        sees(&mut a, "queue failed", FAILED).await;
        drop(worker);
        fleet.pass_minutes(90).await;
    }
    a.run("queue pause").await;
    push_two(&mut a, "waiting").await;
}

/// Runs a test with a client of B that has read what A has stored: directly, and from a snapshot.
async fn after_a_has_stored(test: impl AsyncFn(&Fleet, Client)) {
    for restarts in [false, true] {
        both_ways(async |fleet| {
            store_every_state(fleet).await;
            if restarts {
                fleet.restart_from_snapshot().await;
            }
            let mut b = fleet.b("queue").await;
            assert_eq!(b.ask("queue status").await, "8 1144 4 1 1 true");
            assert_eq!(b.ask("queue keys").await, KEYS);
            assert_eq!(b.ask("queue failed").await, FAILED);
            assert_eq!(b.ask("queue push waiting 2").await, "Known");
            test(fleet, b).await;
        })
        .await;
    }
}

#[tokio::test]
async fn jobs_of_the_other_version_are_retried_and_run() {
    after_a_has_stored(async |fleet, mut b| {
        let log = Log::of(&mut [&mut b]).await;
        fleet.waiter_has_checked().await;
        fleet.waiter_has_checked().await;
        assert_eq!(b.ask("queue keys").await, KEYS, "the pause holds");
        b.run("queue resume").await;
        sees(&mut b, "queue status", "4 572 2 1 1 false").await;
        fleet.pass_minutes(12 * 60).await;
        sees(&mut b, "queue status", "2 286 1 1 1 false").await;
        assert_eq!(b.ask("queue retry-all").await, "2");
        sees(&mut b, "queue status", EMPTY).await;
        assert_eq!(
            log.attempts(),
            "blocked 1 1, blocked 2 1, crashed 1 1, crashed 2 1, dead 1 1, \
             delayed 1 2, delayed 2 1, waiting 1 1, waiting 2 1"
        );
    })
    .await;
}

#[tokio::test]
async fn first_version_runs_what_the_other_has_repaired() {
    after_a_has_stored(async |fleet, mut b| {
        assert_eq!(b.ask("queue delete blocked").await, "true");
        assert_eq!(b.ask("queue delete dead").await, "true");
        assert_eq!(b.ask("queue clear crashed").await, "2");
        assert_eq!(b.ask("queue retry-all").await, "1");
        b.run("queue resume").await;
        let mut a = fleet.a("queue").await;
        assert_eq!(a.ask("queue push crashed 2").await, "Added", "its id is forgotten");
        let log = Log::of(&mut [&mut a]).await;
        sees(&mut a, "queue status", EMPTY).await;
        assert_eq!(
            log.attempts(),
            "blocked 2 1, crashed 2 1, delayed 1 1, delayed 2 1, waiting 1 1, waiting 2 1"
        );
    })
    .await;
}

#[tokio::test]
async fn mixed_producers_and_workers_keep_the_order() {
    both_ways(async |fleet| {
        let mut clients = [fleet.a("queue").await, fleet.b("queue").await];
        let log = Log::of(&mut clients.each_mut()).await;
        for id in 0..50 {
            for key in 0..10 {
                let push = format!("queue push {key} {id}");
                assert_eq!(clients[(id + key) % 2].ask(&push).await, "Added");
            }
        }
        sees(&mut clients[0], "queue status", EMPTY).await;
        let in_order = (0..10).flat_map(|key| (0..50).map(move |id| format!("{key} {id} 1")));
        assert_eq!(log.attempts(), Vec::from_iter(in_order).join(", "));
        let workers = BTreeSet::from_iter(log.runs().into_iter().map(|run| run[3].clone()));
        assert_eq!(workers, clients.iter().map(Client::pid).collect());
    })
    .await;
}
