//! `Failure::not_yet`, and the recipes that use it or wait for a job.

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_queue::JobState;

use super::*;

async fn after_a_minute(job: Delivery) -> Result<(), Failure> {
    MINUTE.checked_sub(job.age()).map_or(Ok(()), |left| Err(Failure::not_yet(left + MS)))
}

#[test]
fn postponed_job_keeps_its_place_and_has_not_failed() {
    play_with(QueueOptions::default().attempts(1), async |scene| {
        scene.push("a1 a2").await;
        scene.worker(1, after_a_minute).await;
        assert_eq!(scene.begun_after(59 * SECOND).await, "a1");
        assert_eq!(scene.queue.failed_jobs(None).await.unwrap().jobs, []);
        let job = scene.first("a").await;
        assert!(matches!(job.state, JobState::Delayed(_)), "{job:?}");
        assert_eq!((job.attempts, job.error), (0, None));
        assert!(scene.begun_after(2 * SECOND).await.starts_with("a1 a2"));
        assert_eq!(scene.reported(""), 0);
        scene.assert_empty();
    });
}

#[test]
fn operators_skip_or_clear_it_but_cannot_retry_or_delete_it() {
    play(async |scene| {
        scene.push("a b").await;
        scene.worker(1, after_a_minute).await;
        assert_eq!(scene.begun_after(SECOND).await, "a b");
        let (queue, job) = (&scene.queue, scene.first("a").await);
        assert!(!queue.retry(&job).await.unwrap() && !queue.delete(&job).await.unwrap());
        assert_eq!(queue.retry_all().await.unwrap(), 0);
        assert!(queue.skip(&job).await.unwrap());
        assert_eq!(queue.clear("b").await.unwrap(), 1);
        assert_eq!(scene.begun_after(2 * MINUTE).await, "");
        scene.assert_empty();
    });
}

#[test]
fn earlier_failure_stays_listed_until_the_job_succeeds() {
    play(async |scene| {
        scene.push("a").await;
        let handler = async |job: Delivery| match job.attempt() {
            1 => Err("down".into()),
            _ => after_a_minute(job).await,
        };
        scene.worker(1, handler).await;
        assert_eq!(scene.begun_after(30 * SECOND).await, "a a");
        let failed = scene.queue.failed_jobs(None).await.unwrap().jobs;
        assert_eq!((failed[0].attempts, failed[0].error.as_deref()), (1, Some("down")));
        assert_eq!((scene.begun_after(MINUTE).await, scene.reported("")), ("a".into(), 1));
        scene.assert_empty();
    });
}

#[test]
fn drain_keeps_the_delay_and_waits_for_no_timer() {
    play(async |scene| {
        scene.push("a").await;
        let worker =
            scene.worker(1, async |job| sleep(SECOND).then(|()| after_a_minute(job)).await);
        let worker = worker.await;
        assert_eq!(scene.begun_after(SECOND / 2).await, "a");
        let start = Instant::now();
        worker.process.run(worker.session.drain(HOUR)).await.unwrap();
        assert!(start.elapsed() < SECOND);
        scene.worker(1, succeed).await;
        assert_eq!(scene.begun_after(58 * SECOND).await, "");
        assert_eq!((scene.begun_after(2 * SECOND).await, scene.reported("")), ("a".into(), 0));
    });
}

#[test]
fn delay_is_clamped() {
    play(async |scene| {
        scene.push("a b").await;
        let handler = async |job: Delivery| match job.key() {
            "a" => Err(Failure::not_yet(std::time::Duration::ZERO)),
            _ => Err(Failure::not_yet(std::time::Duration::MAX)),
        };
        scene.worker(2, handler).await;
        let runs = scene.begun_after(SECOND).await.matches('a').count();
        assert!((50..=101).contains(&runs), "{runs}");
        let JobState::Delayed(left) = scene.first("b").await.state else { panic!("not delayed") };
        assert!(left > 99 * 365 * 24 * HOUR);
    });
}

mod reminder {
    use clock as std;

    use super::*;

    include!("recipes/reminder.rs");

    /// Stands in for the parts of `std` that the recipe uses, with a clock that the test can move.
    mod clock {
        pub(crate) use std::error;

        pub(crate) mod time {
            use std::cell::Cell;
            pub(crate) use std::time::Duration;
            use std::time::SystemTimeError;

            use tokio::time::Instant;

            thread_local!(static READING: Cell<Option<(Duration, Instant)>> = const { Cell::new(None) });

            #[derive(Clone, Copy)]
            pub(crate) struct SystemTime(std::time::SystemTime);

            pub(crate) const UNIX_EPOCH: SystemTime = SystemTime(std::time::UNIX_EPOCH);

            impl SystemTime {
                pub(crate) fn set(time: Duration) {
                    READING.set(Some((time, Instant::now())));
                }

                pub(crate) fn now() -> Self {
                    let (time, at) = READING.get().unwrap();
                    UNIX_EPOCH + (time + at.elapsed())
                }

                pub(crate) fn duration_since(
                    self,
                    other: Self,
                ) -> Result<Duration, SystemTimeError> {
                    self.0.duration_since(other.0)
                }
            }

            impl std::ops::Add<Duration> for SystemTime {
                type Output = Self;

                fn add(self, span: Duration) -> Self {
                    Self(self.0 + span)
                }
            }
        }
    }

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// Moves both clocks, and lets the workers catch up.
    async fn pass(scene: &Scene, span: Duration) {
        scene.server.set_time(scene.server.time() + span);
        SystemTime::set(scene.server.time());
        sleep(5 * SECOND).await;
    }

    #[test]
    fn reminders_are_neither_early_nor_lost_and_can_be_cancelled() {
        play(async |scene| {
            pass(scene, Duration::ZERO).await;
            let sent = Arc::new(Mutex::new(Vec::new()));
            let log = sent.clone();
            let handler = async move |job: Delivery| {
                check_date(&job)?;
                log.lock().unwrap().push(job.key().parse::<u32>()?);
                Ok(())
            };
            let first = scene.worker(8, handler.clone()).await;
            let date = SystemTime::now() + 3 * DAY;
            for order in (0..100).chain(50..100) {
                remind_at(&scene.queue, &order.to_string(), date).await.unwrap();
                if order < 25 {
                    scene.queue.clear(&order.to_string()).await.unwrap(); // races with the first run
                }
            }
            pass(scene, DAY).await;
            for order in 25..50 {
                assert_eq!(scene.queue.clear(&order.to_string()).await.unwrap(), 1);
            }
            for lost in ["", ":due", ":oldest"] {
                scene.queue.pause(HOUR).await.unwrap();
                scene.server.run(&["DEL", &format!("lh1:queue:{{q}}{lost}")]);
                scene.queue.repair(|_| {}).await.unwrap();
                scene.queue.resume().await.unwrap();
                pass(scene, HOUR).await;
            }
            scene.kill(&first);
            scene.worker(8, handler).await;
            scene.server.restart(3 * SECOND);
            pass(scene, DAY).await;
            pass(scene, 21 * HOUR - MINUTE).await;
            assert_eq!((sent.lock().unwrap().len(), scene.reported("is retried")), (0, 0));
            pass(scene, MINUTE).await;
            sent.lock().unwrap().sort_unstable();
            assert_eq!(*sent.lock().unwrap(), Vec::from_iter(50..100));
            scene.assert_empty();
        });
    }

    #[test]
    fn retried_dead_letter_does_not_wait_again() {
        play_with(QueueOptions::default().dead_letters(), async |scene| {
            pass(scene, Duration::ZERO).await;
            remind_at(&scene.queue, "a", SystemTime::now() + DAY).await.unwrap();
            scene.push("b-has-no-date").await;
            let bounce = async |job| check_date(&job).and(Err(Failure::permanent("bounced")));
            scene.worker(1, bounce).await;
            pass(scene, DAY).await;
            assert_eq!(scene.queue.retry_all().await.unwrap(), 2);
            sleep(SECOND).await;
            assert_eq!((scene.reported("bounced"), scene.reported("invalid digit")), (2, 2));
        });
    }
}

mod burst {
    use super::*;

    include!("recipes/burst.rs");

    /// Each document gets another number of edits, so the last ones fall before, into and after a run.
    #[test]
    fn no_document_stays_stale() {
        play(async |scene| {
            let queue = reindex_queue(&connect().await).unwrap().on_error(|it| panic!("{it}"));
            // The stored version, the indexed version and the number of runs.
            let documents = Arc::new(Mutex::new([(0, 0, 0); 60]));
            let shared = documents.clone();
            let reindex = async move |job: Delivery| {
                check_window(&job)?;
                let number: usize = job.key().parse()?;
                let (version, _, runs) = shared.lock().unwrap()[number];
                sleep(SECOND).await;
                let document = &mut shared.lock().unwrap()[number];
                (document.1, document.2) = (version, runs + 1);
                Ok(())
            };
            let edits = join_all((0..60).map(async |number: usize| {
                for _ in 0..=number {
                    documents.lock().unwrap()[number].0 += 1;
                    edited(&queue, &number.to_string()).await.unwrap();
                    sleep(250 * MS).await;
                }
            }));
            let check = async {
                edits.await;
                assert!(documents.lock().unwrap()[59].2 >= 1, "runs go on during a burst");
                sleep(2 * WINDOW).await;
            };
            tokio::select! {
                _ = queue.work(64, reindex) => panic!("the session is open"),
                () = check => scene.assert_empty(),
            }
            let documents = *documents.lock().unwrap();
            for (stored, indexed, runs) in documents {
                assert!(
                    stored == indexed && runs <= stored / 20 + 1,
                    "{stored}, {indexed}, {runs}"
                );
            }
        });
    }
}

mod result {
    use super::*;

    include!("recipes/result.rs");

    #[test]
    fn callers_get_their_results_and_a_late_job_runs_once() {
        play(async |scene| {
            let (session, queue) = (connect().await, &scene.queue);
            run_job(&session, queue, "a", "late").await.unwrap_err();
            tokio::time::timeout(SECOND, run_job(&session, queue, "b", "dropped"))
                .await
                .unwrap_err();
            scene.server.set_time(scene.server.time() + 2 * HOUR);
            let results = Arc::new(Mutex::new(Vec::new()));
            let (stored, own) = (results.clone(), connect().await);
            let handler = async move |job: Delivery| {
                stored.lock().unwrap().push(job.id().to_owned());
                announce(&own, &job).await;
                Ok(())
            };
            scene.worker(8, handler).await;
            join_all((0..200).map(async |id: u32| {
                run_job(&session, queue, &(id % 20).to_string(), &id.to_string()).await.unwrap();
                assert!(results.lock().unwrap().contains(&id.to_string()));
            }))
            .await;
            sleep(MINUTE).await;
            assert_eq!((results.lock().unwrap().len(), scene.reported("")), (202, 0));
            scene.assert_empty();
            scene.server.restart(MINUTE);
            run_job(&session, queue, "a", "in an outage").await.unwrap_err();
        });
    }
}
