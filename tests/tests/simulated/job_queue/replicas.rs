//! The option `wait_replicas`. The random runs and the suite `topology` check it through failovers.

use futures_util::future::join_all;
use leasehold_queue::{PushError, Pushed};
use leasehold_simulation::{Cluster, Replicated};
use tokio::time::timeout;

use super::*;

/// Leads the scene's address to a primary with two replicas.
fn play_replicated(
    options: QueueOptions,
    scenario: impl AsyncFn(&Scene, &Replicated) + Send + 'static,
) {
    play(async move |scene| {
        let group = Replicated::start(&scene.network, 1, 3, 0);
        scene.network.point("server", &group.primary());
        let scene = Scene {
            network: scene.network.clone(),
            server: group.primary(),
            queue: JobQueue::with_options(&connect().await, "q", options.clone()).unwrap(),
            options: options.clone(),
            begun: Arc::default(),
            reports: Arc::default(),
        };
        scenario(&scene, &group).await;
    });
}

fn one_replica(within: impl Into<Option<std::time::Duration>>) -> QueueOptions {
    QueueOptions::default().wait_replicas(1, within)
}

fn lag_all(group: &Replicated, span: std::time::Duration) {
    group.replicas().iter().for_each(|replica| group.lag(replica, span));
}

#[track_caller]
fn assert_unknown<T: std::fmt::Debug>(pushed: Result<T, PushError>, cause: &str) {
    let error = pushed.unwrap_err();
    assert!(
        matches!(error, PushError::Unknown { .. }) && error.to_string().contains(cause),
        "{error}"
    );
}

#[test]
fn queue_rests_without_replicas_and_resumes() {
    play_replicated(one_replica(100 * MS), async |scene, group| {
        group.lag(&group.replicas()[0], HOUR);
        scene.push("a1… a2").await;
        scene.worker(2, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "a1…");
        lag_all(group, 15 * MINUTE);
        for _ in 0..2 {
            let pushed = timeout(150 * MS, scene.queue.push_once("a", "3", "a3")).await.unwrap();
            assert_unknown(pushed, "too few replicas have answered: 0 of 1");
        }
        assert_eq!(scene.begun_after(14 * MINUTE).await, "");
        let job = scene.first("a").await;
        assert_eq!((&*job.payload, job.attempts, job.crashes), (&b"a2"[..], 0, 0));
        assert!((600..=780).contains(&scene.reported("too few replicas")));
        assert_eq!(scene.begun_after(62 * SECOND).await, "a2 a3");
        assert_eq!(scene.queue.push_once("a", "3", "a3").await.unwrap(), Pushed::Known);
        scene.assert_empty();
    });
}

#[test]
fn queue_waits_by_default_until_its_replicas_have_left_one_by_one() {
    for (between, resumes) in [(15 * SECOND, true), (SECOND, false)] {
        play_replicated(QueueOptions::default(), async move |scene, group| {
            let replicas = group.replicas();
            let leave = async |number: usize| {
                sleep(SECOND + between * u32::try_from(number).unwrap()).await;
                group.restart_replica(&replicas[number], 2 * MINUTE).await;
            };
            let push = async {
                let start = tokio::time::Instant::now();
                let mut failures = Vec::new();
                for key in 0.. {
                    if let Err(error) = scene.queue.push(&format!("{key}"), "").await {
                        assert_unknown::<()>(Err(error), "accept_data_loss");
                        failures.push(start.elapsed());
                    }
                    if start.elapsed() > 3 * MINUTE {
                        break;
                    }
                    sleep(100 * MS).await;
                }
                failures
            };
            let ((), (), failures) = tokio::join!(leave(0), leave(1), push);
            let (first, last) = (failures[0], *failures.last().unwrap());
            let stopped = if resumes { 8 * SECOND..15 * SECOND } else { 110 * SECOND..2 * MINUTE };
            assert!(
                first > between && stopped.contains(&(last - between - SECOND)),
                "{failures:?}"
            );
        });
    }
}

#[test]
fn missing_replicas_delay_no_other_caller() {
    play_replicated(one_replica(10 * SECOND), async |scene, group| {
        let session = connect().await;
        let plain = QueueOptions::default().wait_replicas(0, None);
        let plain = JobQueue::with_options(&session, "q", plain).unwrap();
        let confirmed = JobQueue::with_options(&session, "q", scene.options.clone()).unwrap();
        let brief = leasehold_queue::LockOptions::default().lease(SECOND);
        let guard =
            leasehold::Mutex::with_options(&session, "m", brief).unwrap().acquire().await.unwrap();
        lag_all(group, HOUR);
        let payload = vec![0; 1 << 20];
        let flood =
            join_all((0..100).map(async |key| confirmed.push(&key.to_string(), &payload).await));
        let others = async {
            for _ in 0..10 {
                sleep(3 * SECOND).await;
                session.health().unwrap();
                timeout(20 * MS, plain.push("a", "")).await.unwrap().unwrap();
            }
        };
        let (results, ()) = tokio::join!(timeout(45 * SECOND, flood), others);
        for result in results.unwrap() {
            let error = result.unwrap_err();
            assert!(error.to_string().contains("too few replicas"), "{error}");
        }
        guard.release().await.unwrap();
    });
}

#[test]
fn drain_does_not_wait_for_replicas() {
    play_replicated(one_replica(10 * SECOND), async |scene, group| {
        let worker = scene.worker(2, obey).await;
        scene.push("a1").await;
        assert_eq!(scene.begun_after(SECOND).await, "a1");
        lag_all(group, MINUTE);
        assert_unknown(scene.queue.push("a", "a2").await, "too few replicas");
        timeout(SECOND, worker.process.run(worker.session.drain(MINUTE))).await.unwrap().unwrap();
        sleep(MINUTE).await;
        let job = scene.first("a").await;
        assert_eq!((job.state, job.crashes), (leasehold_queue::JobState::Ready, 0));
    });
}

#[test]
fn drain_lets_a_push_get_its_confirmation() {
    play_replicated(one_replica(SECOND), async |scene, group| {
        let session = connect().await;
        let queue = JobQueue::with_options(&session, "q", scene.options.clone()).unwrap();
        lag_all(group, 500 * MS);
        let (pushed, drained) = tokio::join!(biased; queue.push("a", ""), session.drain(MINUTE));
        assert!(pushed.is_ok() && drained.is_ok(), "{pushed:?} {drained:?}");
    });
}

/// The second failover promotes the first master again, which has lost the push while it was a replica.
#[test]
fn push_is_repeated_at_the_new_master() {
    for (sentinels, failovers) in [(0, 1), (3, 1), (0, 2), (3, 2)] {
        play(async move |scene| {
            let group = Replicated::start(&scene.network, 1, 3, sentinels);
            let session = group.session(0).connect_lazy().unwrap();
            let queue = JobQueue::with_options(&session, "q", one_replica(SECOND)).unwrap();
            queue.push("a", "1").await.unwrap();
            lag_all(&group, MINUTE);
            let fail_over = async {
                sleep(100 * MS).await;
                let first = group.primary();
                (0..failovers).for_each(|_| group.switch_over());
                assert_eq!(group.primary() == first, failovers == 2);
            };
            tokio::join!(queue.push("a", "2"), fail_over).0.unwrap();
            assert_eq!(queue.status().await.unwrap().jobs, 2);
        });
    }
}

#[test]
fn each_master_of_a_cluster_confirms_its_own_queues() {
    play(async |scene| {
        let cluster = Cluster::start(&scene.network, "node", 3, 1);
        cluster.add_replica(&cluster.nodes()[0], &cluster.nodes()[3]);
        let session = cluster.session().connect().await.unwrap();
        let push = async |name| {
            JobQueue::with_options(&session, name, one_replica(None)).unwrap().push("a", "").await
        };
        let began = Instant::now();
        let confirmed = join_all(["b", "q", "f", "b"].map(push)).await;
        assert_eq!(Vec::from_iter(confirmed.iter().map(Result::is_ok)), [true, false, true, true]);
        assert!(began.elapsed() >= 100 * MS, "a master without replicas blocks in WAIT");
    });
}

#[test]
fn concurrent_pushes_share_a_wait_and_keep_their_answers() {
    play_replicated(one_replica(None), async |scene, _| {
        let session = connect().await;
        scene.server.run(&["SET", "lh1:queue:{broken}", "foreign"]);
        let queues = ["q", "broken", "other"]
            .map(|name| JobQueue::with_options(&session, name, scene.options.clone()).unwrap());
        let before = scene.server.commands();
        let push =
            async |at: usize| queues[at % 3].push_once("a", &(at / 6).to_string(), "").await.ok();
        let [added, known] = [Pushed::Added, Pushed::Known].map(Some);
        assert_eq!(
            join_all((0..300).map(push)).await,
            [added, None, added, known, None, known].repeat(50)
        );
        assert!(scene.server.commands() - before < 60);
    });
}

#[test]
fn confirmation_after_the_lease_starts_no_job() {
    play_replicated(one_replica(100 * MS).lease(600 * MS), async |scene, _| {
        scene.push("a1").await;
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "a1");
        // The newest connection is the one that waits for replicas.
        scene.server.silence(scene.server.connections().into_iter().max().unwrap(), SECOND);
        scene.push("a2").await;
        assert_eq!(
            (&*scene.begun_after(1500 * MS).await, scene.reported("before the lease")),
            ("", 1)
        );
        assert_eq!(scene.begun_after(SECOND).await, "a2");
    });
}

#[test]
fn producer_notices_a_silent_master_and_its_return() {
    play_replicated(one_replica(100 * MS), async |scene, _| {
        let session = connect().await;
        let queue = JobQueue::with_options(&session, "q", scene.options.clone()).unwrap();
        queue.push("a", "").await.unwrap();
        scene.server.silence_process("test", 10 * SECOND);
        let produce = async {
            while session.health().is_ok() {
                queue.push("a", "").await.unwrap_err();
            }
        };
        timeout(7 * SECOND, produce).await.unwrap();
        sleep(10 * SECOND).await;
        session.health().unwrap();
    });
}
