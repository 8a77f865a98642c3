use leasehold_queue::{JobState, PushError};

use super::*;

async fn assert_put_back(scene: &Scene) {
    let job = scene.first("a").await;
    assert_eq!((job.state, job.attempts, job.crashes), (JobState::Ready, 0, 0));
}

#[test]
fn drain_lets_jobs_finish_and_push_but_starts_none() {
    play(async |scene| {
        scene.push("a1… a2").await;
        let Worker { session, queue, work, .. } = scene.worker(4, obey).await;
        sleep(SECOND).await;
        let push = async {
            sleep(SECOND).await;
            queue.push("b", "b1").await.unwrap();
            assert!(!work.is_finished());
        };
        tokio::join!(session.drain(HOUR), push).0.unwrap();
        assert_eq!(scene.begun_after(SECOND).await, "a1…");
        assert!(work.is_finished() && scene.first("a").await.payload == b"a2");
        assert!(matches!(queue.push("b", "b2").await, Err(PushError::Closed { .. })));
        queue.work(1, succeed).await.unwrap();
    });
}

#[test]
fn stopped_job_is_put_back_before_the_process_ends() {
    for drains in [true, false] {
        play(async move |scene| {
            scene.push("a1…").await;
            let worker = scene.worker(1, obey).await;
            assert_eq!(scene.begun_after(SECOND).await, "a1…");
            let began = Instant::now();
            match drains {
                true => worker.session.drain(25 * SECOND).await.unwrap(),
                false => worker.session.shutdown(25 * SECOND).await.unwrap(),
            }
            assert_eq!(began.elapsed().as_secs(), if drains { 24 } else { 0 });
            worker.process.kill();
            assert_put_back(scene).await;
            scene.worker(1, obey).await;
            assert_eq!(scene.begun_after(50 * MS).await, "a1…");
        });
    }
}

#[test]
fn failure_during_a_drain_uses_no_attempt() {
    play(async |scene| {
        scene.push("a1…").await;
        let worker = scene
            .worker(1, async |job| obey(job).await.and(Err(Failure::permanent("closed"))))
            .await;
        sleep(SECOND).await;
        worker.session.drain(HOUR).await.unwrap();
        assert_put_back(scene).await;
    });
}

#[test]
fn dropped_worker_finishes_its_jobs_and_starts_none() {
    play(async |scene| {
        scene.push("a1… a2").await;
        let worker = scene.worker(4, obey).await;
        sleep(SECOND).await;
        worker.work.abort();
        scene.push("b1").await;
        assert_eq!(scene.begun_after(2 * MINUTE).await, "a1…");
        assert_eq!(scene.first("a").await.payload, b"a2");
        assert_eq!(worker.session.statistics().tracked, 0);
    });
}

#[test]
fn blocking_work_keeps_its_lock_beyond_a_drain() {
    play(async |scene| {
        scene.push("a1…").await;
        let worker = scene.worker(1, async |job| tokio::spawn(obey(job)).await?).await;
        assert_eq!(scene.begun_after(SECOND).await, "a1…");
        assert_eq!(worker.session.drain(SECOND).await.unwrap_err().guards, 1);
        assert_put_back(scene).await;
        scene.worker(1, succeed).await;
        assert_eq!(scene.begun_after(57 * SECOND).await, "");
        assert!(worker.work.is_finished());
        assert_eq!(scene.begun_after(2 * SECOND).await, "a1…");
    });
}

#[test]
fn worker_ends_with_its_session_during_an_outage() {
    play(async |scene| {
        scene.push("a1…").await;
        let worker = scene.worker(4, obey).await;
        sleep(SECOND).await;
        scene.server.restart(HOUR);
        worker.session.drain(SECOND).await.unwrap_err();
        tokio::time::timeout(10 * MS, worker.work).await.unwrap().unwrap();
    });
}

#[test]
fn job_that_finishes_in_an_outage_fails_the_drain_and_runs_again() {
    play(async |scene| {
        scene.push("a1…").await;
        let worker = scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(MINUTE - SECOND).await, "a1…");
        scene.server.refuse_connections(MINUTE);
        scene.server.cut_process(worker.process.name());
        worker.session.drain(10 * SECOND).await.unwrap_err();
        scene.kill(&worker);

        sleep(MINUTE).await;
        scene.worker(1, succeed).await;
        assert_eq!(scene.begun_after(MINUTE).await, "a1…");
    });
}

#[test]
fn running_job_acquires_during_a_drain() {
    play(async |scene| {
        scene.push("a1").await;
        let own = Arc::new(std::sync::OnceLock::<Session>::new());
        let session = own.clone();
        let handler = async move |_| {
            sleep(2 * SECOND).await;
            let limit = leasehold_semaphore::Semaphore::new(session.get().unwrap(), "api", 1)?;
            Ok(limit.acquire().await?.release().await?)
        };
        let worker = scene.worker(1, handler).await;
        own.set(worker.session.clone()).unwrap();
        sleep(SECOND).await;
        worker.session.drain(MINUTE).await.unwrap();
        assert_eq!((scene.reported(""), scene.queue.first_job("a").await.unwrap()), (0, None));
    });
}
