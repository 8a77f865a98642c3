//! `JobQueue::repair`. The suite `server` has the cases that need pages of a real scan.

use fastrand::Rng;
use leasehold_queue::{JobState, Pushed, RepairError, RepairEvent};
use leasehold_simulation::Loss;
use leasehold_testing::{Snapshot, Value};
use leasehold_tests::job_queue::LASTING_KEYS;
use tokio::sync::Notify;

use super::*;

impl Scene {
    fn lose(&self, suffix: &str) {
        self.server.run(&["DEL", &format!("lh1:queue:{{q}}{suffix}")]);
    }

    /// Pauses, repairs and resumes. Returns how many jobs are back, and the events other than progress.
    async fn recover(&self) -> (u64, String) {
        let mut events = Vec::new();
        let note = |event: RepairEvent<'_>| {
            if !matches!(event, RepairEvent::Progress { .. }) {
                events.push(format!("{event:?}"));
            }
        };
        self.queue.pause(HOUR).await.unwrap();
        let restored = self.queue.repair(note).await.unwrap();
        self.queue.resume().await.unwrap();
        (restored, events.join(" "))
    }

    async fn work_for_a_while(&self) {
        let worker = self.worker(8, obey).await;
        sleep(3 * SECOND).await;
        worker.session.shutdown(MINUTE).await.unwrap();
        self.begun.lock().unwrap().clear();
    }

    async fn run_all(&self) -> String {
        self.worker(8, succeed).await;
        self.begun_after(MINUTE).await
    }

    fn lasting(&self) -> Snapshot {
        self.server.snapshot().into_iter().filter(|(_, item)| item.expires_ms.is_none()).collect()
    }

    /// The sorted payloads of the stored dead letters, or of the other jobs. Each has five bytes.
    fn stored(&self, dead: bool) -> Vec<String> {
        let jobs = self.lasting().into_iter().find(|(key, _)| key.0.ends_with(b":jobs"));
        let Some(Value::Hash(jobs)) = jobs.map(|(_, item)| item.value) else { return Vec::new() };
        let jobs = jobs.into_values().map(|value| String::from_utf8(value.0).unwrap());
        let jobs = jobs.filter(|job| job.contains("never") == dead);
        let mut payloads = Vec::from_iter(jobs.map(|job| job[job.len() - 5..].to_owned()));
        payloads.sort();
        payloads
    }
}

fn many(count: u32) -> String {
    Vec::from_iter((0..count).map(|number| format!("a{number}"))).join(" ")
}

/// Jobs that sort in the order of their keys and pushes. Some fail.
fn random_jobs(random: &mut Rng, round: u32) -> String {
    let job = |number| {
        format!(
            "{}{round}{number:02}{}",
            random.char('a'..='e'),
            random.choice(['.', '.', '?', '!']).unwrap()
        )
    };
    Vec::from_iter((0..15).map(job)).join(" ")
}

#[test]
fn every_stored_job_runs_after_any_loss() {
    for seed in 0..31 * u64::from(leasehold_tests::rounds(60)) {
        let options = QueueOptions::default();
        play_with(
            if seed % 2 == 0 { options.dead_letters() } else { options },
            async move |scene| {
                let mut random = Rng::with_seed(seed);
                scene.push(&random_jobs(&mut random, 0)).await;
                scene.work_for_a_while().await;
                scene.push(&random_jobs(&mut random, 1)).await;
                let lost =
                    (0..).zip(LASTING_KEYS).filter(|(bit, _)| (seed % 31 + 1) >> bit & 1 == 1);
                lost.for_each(|(_, suffix)| scene.lose(suffix));
                for round in 2..5 {
                    sleep(MS).await;
                    match random.bool() {
                        true => scene.push(&random_jobs(&mut random, round)).await,
                        false => scene.work_for_a_while().await,
                    }
                }
                let (jobs, dead) = (scene.stored(false), scene.stored(true));
                scene.recover().await;
                let status = scene.queue.status().await.unwrap();
                let counts = (status.is_damaged, status.jobs, status.dead_letters);
                assert_eq!(counts, (false, jobs.len() as u64, dead.len() as u64), "seed {seed}");
                scene.queue.retry_all().await.unwrap();
                let begun = scene.run_all().await;
                let (mut retried, mut runs): (Vec<_>, Vec<_>) =
                    begun.split_whitespace().map(String::from).partition(|job| dead.contains(job));
                runs.sort_by_key(|job| job.as_bytes()[0]);
                retried.sort();
                assert_eq!((runs, retried), (jobs, dead), "seed {seed}");
                scene.assert_empty();
            },
        );
    }
}

#[test]
fn healthy_queue_stays_as_it_is() {
    for options in [QueueOptions::default(), QueueOptions::default().dead_letters()] {
        play_with(options, async |scene| {
            scene.push("blocked! b2? delayed? running… r2").await;
            scene.worker(4, obey).await;
            sleep(100 * MS).await;
            scene.queue.pause(MINUTE).await.unwrap();
            scene.push("waiting").await;
            let before = scene.lasting();
            let is_progress =
                |it: RepairEvent<'_>| assert!(matches!(it, RepairEvent::Progress { .. }));
            assert_eq!(scene.queue.repair(is_progress).await.unwrap(), 0);
            assert_eq!(scene.lasting(), before);
            assert!(scene.queue.status().await.unwrap().resumes_in <= Some(MINUTE));
        });
    }
}

#[test]
fn repair_needs_the_pause_and_its_lock_throughout() {
    play(async |scene| {
        scene.push(&many(300)).await;
        scene.lose("");
        let before = scene.lasting();
        assert!(matches!(scene.queue.repair(|_| {}).await, Err(RepairError::NotPaused)));
        for (lost, text) in [(&b":pause"[..], "not paused"), (b"repair", "interrupted")] {
            scene.queue.pause(HOUR).await.unwrap();
            let remove = |_: RepairEvent<'_>| {
                let keys = scene.server.snapshot().into_keys();
                keys.filter(|key| key.0.ends_with(lost)).for_each(|key| scene.server.remove(&key));
            };
            let error = scene.queue.repair(remove).await.unwrap_err().to_string();
            assert!(error.contains(text) && error.contains("before you resume"), "{error}");
        }
        assert_eq!(scene.lasting(), before);
    });
}

#[test]
fn dropped_repair_keeps_the_pause_and_is_repeated() {
    play(async |scene| {
        scene.push(&many(600)).await;
        scene.lose("");
        scene.queue.pause(MINUTE).await.unwrap();
        scene.worker(4, obey).await;
        let moved = Notify::new();
        let note = |event: RepairEvent<'_>| {
            if event == RepairEvent::PauseExtended {
                moved.notify_one();
            }
        };
        tokio::select! {
            _ = scene.queue.repair(note) => panic!("it has ended"),
            () = moved.notified() => {}
        }
        assert_eq!(scene.begun_after(2 * MINUTE).await, "");
        let status = scene.queue.status().await.unwrap();
        assert!(status.is_damaged && status.jobs > 0 && status.resumes_in > Some(167 * HOUR));
        assert_eq!(scene.recover().await.0, 600 - status.jobs);
        assert_eq!(scene.begun_after(MINUTE).await, many(600));
    });
}

#[test]
fn repair_waits_for_a_run_and_refuses_another_repair() {
    play(async |scene| {
        scene.push("a1 a2").await;
        scene.lose("");
        sleep(MS).await;
        scene.push("a3…").await;
        scene.worker(4, obey).await;
        sleep(10 * SECOND).await;
        let second = async {
            sleep(40 * SECOND).await;
            scene.queue.repair(|_| {}).await
        };
        let (first, second) = tokio::join!(scene.recover(), second);
        assert_eq!(first, (2, r#"Waiting("a") PauseExtended"#.into()));
        assert!(matches!(second, Err(RepairError::Busy)));
        assert_eq!(scene.begun_after(5 * MINUTE).await, "a3… a1 a2");
    });
}

#[test]
fn wait_for_a_run_is_bounded_and_ends_with_its_worker() {
    play(async |scene| {
        scene.push("a1").await;
        scene.lose("");
        sleep(MS).await;
        scene.push("a2").await;
        let worker = scene.worker(4, |_| std::future::pending()).await;
        assert_eq!(scene.begun_after(SECOND).await, "a2");
        scene.queue.pause(HOUR).await.unwrap();
        let ended = tokio::time::timeout(62 * SECOND, scene.queue.repair(|_| {})).await.unwrap();
        assert!(matches!(ended, Err(RepairError::StillRunning { key, .. }) if key == "a"));
        scene.kill(&worker);
        scene.recover().await;
        assert_eq!(scene.run_all().await, "a1 a2");
    });
}

#[test]
fn only_keys_that_get_older_jobs_are_unblocked() {
    play(async |scene| {
        scene.push("a1 b1").await;
        scene.lose("");
        sleep(MS).await;
        scene.push("a2! b2! c!").await;
        scene.work_for_a_while().await;
        assert_eq!(scene.recover().await.1, r#"Unblocked("a") PauseExtended Unblocked("b")"#);
        assert_eq!(scene.first("a").await.payload, b"a1");
        assert_eq!(scene.first("c").await.state, JobState::Blocked);
    });
}

#[test]
fn lost_payloads_are_reported() {
    play(async |scene| {
        scene.push(&many(200)).await;
        scene.lose(":jobs");
        scene.push("alive").await;
        assert_eq!(scene.recover().await, (0, "Lost(128) Lost(72)".into()));
        assert_eq!(scene.run_all().await, "alive");
    });
}

#[test]
fn ids_and_ages_survive() {
    play(async |scene| {
        scene.queue.push_once("a", "id", "a").await.unwrap();
        sleep(MINUTE).await;
        scene.lose("");
        scene.lose(":seen");
        scene.recover().await;
        assert!(scene.first("a").await.age >= MINUTE);
        assert_eq!(scene.queue.push_once("a", "id", "a").await.unwrap(), Pushed::Known);
        scene.queue.clear("a").await.unwrap();
        assert_eq!(scene.queue.push_once("a", "id", "a").await.unwrap(), Pushed::Added);
    });
}

#[test]
fn every_step_can_be_resent() {
    for lost_step in 1..14 {
        play(async move |scene| {
            scene.push(&many(300)).await;
            scene.lose("");
            scene.queue.pause(HOUR).await.unwrap();
            let mut step = 0;
            let lose_reply = |_: RepairEvent<'_>| {
                step += 1;
                if step == lost_step {
                    scene.server.lose_reply("test", Loss::Break);
                }
            };
            assert_eq!(scene.queue.repair(lose_reply).await.unwrap(), 300);
            scene.queue.resume().await.unwrap();
            assert_eq!(scene.run_all().await, many(300));
        });
    }
}

#[test]
fn loss_of_a_single_field_is_recounted() {
    for field in ["", "a"] {
        play(async move |scene| {
            scene.push("a1 a2 b1").await;
            let bytes = scene.queue.status().await.unwrap().bytes;
            scene.server.run(&["HDEL", "lh1:queue:{q}", field]);
            scene.recover().await;
            let status = scene.queue.status().await.unwrap();
            assert_eq!((status.jobs, status.bytes, status.is_damaged), (3, bytes, false));
        });
    }
}

/// The third step finds the jobs, the sixth to eighth restore them, and the thirteenth prunes the last index.
#[test]
fn repair_fails_if_stranded_jobs_vanish() {
    for (evicted_after, is_resent) in (3..=13).flat_map(|step| [(step, false), (step, true)]) {
        play(async move |scene| {
            scene.push(&many(300)).await;
            scene.lose("");
            scene.queue.pause(HOUR).await.unwrap();
            let mut step = 0;
            let evict = |event: RepairEvent<'_>| {
                if matches!(event, RepairEvent::Progress { .. }) {
                    step += 1;
                    if step == evicted_after {
                        scene.lose(":jobs");
                    }
                    if step == evicted_after && is_resent {
                        scene.server.lose_reply("test", Loss::Break);
                    }
                }
            };
            let error = scene.queue.repair(evict).await.unwrap_err();
            assert!(error.to_string().contains("vanished"), "{evicted_after}: {error}");
            assert_eq!(scene.recover().await.0, 0);
            scene.assert_empty();
        });
    }
}

/// One running job is stranded, and another is in the way of a stranded one.
#[test]
fn jobs_that_finish_during_a_repair_are_no_loss() {
    play(async |scene| {
        scene.push("a1…").await;
        scene.worker(4, obey).await;
        sleep(SECOND).await;
        scene.queue.pause(HOUR).await.unwrap();
        scene.push("b1").await;
        scene.lose("");
        sleep(MS).await;
        scene.push("b2…").await;
        scene.queue.resume().await.unwrap();
        assert_eq!(scene.begun_after(10 * SECOND).await, "a1… b2…");
        assert_eq!(scene.recover().await, (2, r#"PauseExtended Waiting("b")"#.into()));
    });
}

#[test]
fn error_names_new_dead_letters() {
    play_with(QueueOptions::default().dead_letters(), async |scene| {
        for key in 0..100 {
            scene.queue.push(&key.to_string(), "").await.unwrap();
        }
        let start = Instant::now() + SECOND;
        let die = async move |job: Delivery| {
            tokio::time::sleep_until(start + job.key().parse::<u32>()? * 10 * MS).await;
            Err(Failure::permanent("never"))
        };
        // Each step of the repair outlasts the time between two failures.
        for connection in scene.server.connections() {
            scene.server.delay(connection, 10 * MS);
        }
        scene.worker(100, die).await;
        sleep(SECOND).await;
        scene.queue.pause(HOUR).await.unwrap();
        let error = scene.queue.repair(|_| {}).await.unwrap_err();
        assert!(matches!(error, RepairError::Interrupted));
        assert!(error.to_string().contains("new dead letters"), "{error}");
        sleep(SECOND).await;
        assert_eq!(scene.recover().await.0, 0);
    });
}
