//! The recipes of the guide's `queue_recipes.md`. Each file in `recipes` is one of its blocks.

#[test]
fn guide_shows_the_tested_recipes() {
    let page = include_str!("../../../../crates/leasehold/src/guide/queue_recipes.md");
    let shown = leasehold_tests::markdown::code_blocks(page, "rust");
    let tested = [
        include_str!("recipes/outbox.rs"),
        include_str!("recipes/limit.rs"),
        include_str!("recipes/give_up.rs"),
        include_str!("recipes/until_empty.rs"),
        include_str!("recipes/reminder.rs"),
        include_str!("recipes/burst.rs"),
        include_str!("recipes/result.rs"),
    ];
    assert_eq!(shown, tested);
}

mod outbox {
    use std::cell::RefCell;

    use super::super::*;

    include!("recipes/outbox.rs");

    impl Outbox for RefCell<Vec<(u64, String)>> {
        async fn oldest_except(&self, keys: &[String]) -> Result<Vec<Row>, Error> {
            let rows = self.borrow().clone().into_iter().map(|(id, job)| Row {
                job_id: id.to_string(),
                key: job[..1].into(),
                body: job.into(),
            });
            Ok(rows.filter(|row| !keys.contains(&row.key)).take(100).collect())
        }

        async fn delete(&self, job_id: &str) -> Result<(), Error> {
            sleep(10 * MS).await;
            self.borrow_mut().retain(|row| row.0.to_string() != job_id);
            Ok(())
        }
    }

    pub(super) async fn relay_all(events: &[String], queue: &JobQueue) {
        relay(&RefCell::new(Vec::from_iter((0..).zip(events.to_vec()))), queue).await.unwrap();
    }

    #[test]
    fn relay_skips_a_full_key_and_keeps_its_order() {
        play_with(QueueOptions::default().max_backlog(10_000), async |scene| {
            scene.push("a!").await;
            scene.worker(4, obey).await;
            assert_eq!(scene.begun_after(SECOND).await, "a!");
            // A short row would still fit where a long one was refused.
            let [a, b] = ["a", "b"].map(|key| {
                Vec::from_iter((0..150).map(|it| format!("{key}{it}{}", "x".repeat(it % 2 * 250))))
            });
            let too_large = vec!["c".repeat(2000), "c".into()];
            let outbox =
                RefCell::new(Vec::from_iter((0..).zip([too_large, a.clone(), b.clone()].concat())));
            for _ in 0..10 {
                tokio::time::timeout(55 * MS, relay(&outbox, &scene.queue)).await.unwrap_err();
            }
            sleep(SECOND).await;
            scene.server.restart(3 * SECOND);
            relay(&outbox, &scene.queue).await.unwrap_err();
            sleep(5 * SECOND).await;
            relay(&outbox, &scene.queue).await.unwrap();
            assert_eq!(scene.begun_after(SECOND).await, b.join(" "));
            scene.queue.delete(&scene.first("a").await).await.unwrap();
            while outbox.borrow().len() > 2 {
                relay(&outbox, &scene.queue).await.unwrap();
            }
            assert_eq!(scene.begun_after(SECOND).await, a.join(" "));
        });
    }
}

mod limit {
    use super::super::*;

    include!("recipes/limit.rs");

    pub(super) async fn call_limited(
        session: &Session,
        call: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        limited(&api_limit(session)?, call).await
    }

    /// Every key always has a job. The time suffices for one turn of each, and a tenth more.
    #[test]
    fn every_busy_key_gets_its_turn() {
        for (keys, workers) in [(100, 1), (100, 10), (2000, 3)] {
            play(async move |scene| {
                for key in (0..keys).flat_map(|key| [key; 3]) {
                    scene.queue.push(&key.to_string(), "").await.unwrap();
                }
                let served = Arc::new(Mutex::new(std::collections::BTreeSet::new()));
                for _ in 0..workers {
                    let (limit, served) = (api_limit(&connect().await).unwrap(), served.clone());
                    let handler = async move |job: Delivery| {
                        let call = async {
                            served.lock().unwrap().insert(job.key().to_owned());
                            sleep(100 * MS).await;
                            Ok(())
                        };
                        limited(&limit, call).await
                    };
                    scene.worker(SLOTS, handler).await;
                }
                sleep(keys * SECOND / 4 * 11 / 10).await;
                assert_eq!((served.lock().unwrap().len(), scene.reported("")), (keys as usize, 0));
            });
        }
    }

    #[test]
    fn shared_rate_uses_no_attempts() {
        play_with(QueueOptions::default().attempts(1), async |scene| {
            let calls = Arc::new(Mutex::new(Vec::new()));
            for key in 0..120 {
                scene.queue.push(&key.to_string(), "").await.unwrap();
            }
            let sessions = [connect().await, connect().await];
            for session in &sessions {
                let queue = JobQueue::with_options(session, "q", scene.options.clone()).unwrap();
                let (limit, calls) = (api_limit(session).unwrap(), calls.clone());
                let handler = async move |_| {
                    let call = async {
                        calls.lock().unwrap().push(Instant::now());
                        Ok(())
                    };
                    limited(&limit, call).await
                };
                leasehold_runtime::engine::job_queue::spawn(async move {
                    queue.work(SLOTS, handler).await.unwrap()
                });
            }
            sleep(7500 * MS).await;
            sessions[0].drain(SECOND).await.unwrap();
            assert_eq!(scene.queue.failed_jobs(None).await.unwrap().jobs, []);
            scene.server.restart(10 * SECOND);
            sleep(2 * MINUTE).await;
            scene.assert_empty();
            let calls = calls.lock().unwrap();
            assert_eq!(calls.len(), 120);
            assert!(calls.windows(5).all(|five| five[4] - five[0] > 990 * MS));
        });
    }
}

mod give_up {
    use super::super::*;

    include!("recipes/give_up.rs");

    #[test]
    fn all_webhooks_of_a_key_give_up_after_one_day() {
        play_with(options(), async |scene| {
            scene.push("a1? a2? a3 a4?").await;
            scene.server.set_time(scene.server.time() + 23 * HOUR);
            scene.push("a5?").await;
            let handler = async |job: Delivery| {
                let result = if job.payload().ends_with(b"?") {
                    Err(SendError::Failed("down".into()))
                } else {
                    Ok(())
                };
                for_a_day(&job, async { result }).await
            };
            scene.worker(1, handler).await;
            scene.begun_after(59 * MINUTE).await;
            assert_eq!(scene.reported("gave up"), 0);
            let expected = format!("a1? {}a3 {}a5? a5?", "a2? ".repeat(5), "a4? ".repeat(5));
            assert!(scene.begun_after(3 * MINUTE).await.contains(&expected));
            let status = scene.queue.status().await.unwrap();
            assert_eq!(
                (status.jobs, status.dead_letters, scene.reported("gave up: down")),
                (1, 3, 3)
            );
        });
    }

    #[test]
    fn old_jobs_survive_throttling_and_a_short_failure() {
        for is_throttled in [true, false] {
            play_with(options(), async move |scene| {
                scene.push(&"a b c ".repeat(100)).await;
                scene.server.set_time(scene.server.time() + 2 * DAY);
                let began = Instant::now();
                let send = async move || match began.elapsed() {
                    time if is_throttled && time < MINUTE => Err(SendError::Throttled(SECOND)),
                    time if time < 5 * SECOND => Err(SendError::Failed("down".into())),
                    _ => Ok(()),
                };
                scene.worker(4, async move |job| for_a_day(&job, send()).await).await;
                sleep(2 * MINUTE).await;
                assert!(scene.reported("is retried") > 0);
                scene.assert_empty();
            });
        }
    }

    /// The server's clock skips each backoff.
    #[test]
    fn job_that_always_panics_ends_after_more_than_a_day() {
        play_with(options(), async |scene| {
            scene.push("a").await;
            let send = async || std::panic::resume_unwind(Box::new("a bad payload"));
            scene.worker(1, async move |job| for_a_day(&job, send()).await).await;
            while let Some(job) = scene.queue.first_job("a").await.unwrap() {
                assert!(job.age < 2 * DAY);
                if let leasehold_queue::JobState::Delayed(delay) = job.state {
                    scene.server.set_time(scene.server.time() + delay);
                }
                sleep(SECOND).await;
            }
            assert!(scene.queue.failed_jobs(None).await.unwrap().jobs[0].age > DAY);
        });
    }

    /// All four recipes, after two days without workers, and through a restart of Redis.
    #[test]
    fn recipes_together_deliver_every_event_in_order() {
        play_with(options(), async |scene| {
            let events = Vec::from_iter(
                ('a'..='z').flat_map(|key| (0..4).map(move |it| format!("{key}{it}"))),
            );
            super::outbox::relay_all(&events, &scene.queue).await;
            scene.server.set_time(scene.server.time() + 2 * DAY);
            let (session, began) = (connect().await, Instant::now());
            let delivered = Arc::new(Mutex::new(Vec::new()));
            let log = delivered.clone();
            let handler = async move |job: Delivery| {
                let send = async {
                    if began.elapsed() < 5 * SECOND {
                        return Err(SendError::Failed("down".into()));
                    }
                    log.lock().unwrap().push(job.payload().escape_ascii().to_string());
                    Ok(())
                };
                super::limit::call_limited(&session, for_a_day(&job, send)).await
            };
            let batch = async {
                sleep(10 * SECOND).await;
                scene.server.restart(5 * SECOND);
                super::until_empty::wait(&scene.queue).await;
            };
            tokio::select! {
                _ = scene.queue.work(256, handler) => panic!("the session is open"),
                () = batch => scene.assert_empty(),
            }
            let mut delivered = delivered.lock().unwrap();
            delivered.sort_by_key(|job| job.as_bytes()[0]);
            assert_eq!(*delivered, events);
        });
    }
}

mod until_empty {
    use super::super::*;

    include!("recipes/until_empty.rs");

    pub(super) async fn wait(queue: &JobQueue) {
        assert_eq!(until_empty(queue).await.unwrap(), 0);
    }

    #[test]
    fn batch_ends_beside_a_blocked_key() {
        play(async |scene| {
            scene.push("a1! a2 b1… b2").await;
            tokio::select! {
                _ = scene.queue.work(4, obey) => panic!("the session is open"),
                blocked = until_empty(&scene.queue) => assert_eq!(blocked.unwrap(), 1),
            }
            assert_eq!(scene.queue.status().await.unwrap().jobs, 2);
            scene.server.restart(MINUTE);
            assert_eq!(until_empty(&scene.queue).await.unwrap(), 1);
            scene.push("c").await;
            scene.server.run(&["DEL", "lh1:queue:{q}:due"]);
            tokio::time::timeout(5 * SECOND, until_empty(&scene.queue)).await.unwrap_err();
            scene.server.answer_scripts(Some("-NOPERM not for this user"));
            until_empty(&scene.queue).await.unwrap_err();
        });
    }
}
