use leasehold_queue::{JobState, Pushed};
use leasehold_testing::Bytes;

use super::*;

#[test]
fn retry_and_delete_unblock_a_key_or_end_a_backoff() {
    for first in ["a1!", "a1?"] {
        play_with(QueueOptions::default().backoff(HOUR, HOUR), async move |scene| {
            scene.queue.push_once("a", "1", first).await.unwrap();
            scene.push("a2…").await;
            scene.worker(1, obey).await;
            assert_eq!(scene.begun_after(10 * SECOND).await, first);
            let status = scene.queue.status().await.unwrap();
            assert_eq!((status.jobs, status.oldest_age.unwrap().as_secs()), (2, 10));
            let job = scene.queue.failed_jobs(None).await.unwrap().jobs.remove(0);
            assert!(!format!("{job:?}").contains("payload"));
            assert!(scene.queue.retry(&job).await.unwrap());
            assert_eq!(scene.begun_after(50 * MS).await, first);
            assert!(scene.queue.delete(&job).await.unwrap());
            assert_eq!(scene.begun_after(50 * MS).await, "a2…");
            assert!(
                !scene.queue.delete(&job).await.unwrap()
                    && !scene.queue.delete(&scene.first("a").await).await.unwrap()
            );
            assert_eq!(scene.queue.push_once("a", "1", "").await.unwrap(), Pushed::Added);
        });
    }
}

#[test]
fn retry_all_ends_although_jobs_fail_again() {
    play(async |scene| {
        for key in 0..250 {
            scene.queue.push(&key.to_string(), "!").await.unwrap();
        }
        scene.worker(16, obey).await;
        sleep(SECOND).await;
        assert_eq!(scene.queue.retry_all().await.unwrap(), 250);
        assert_eq!(scene.begun_after(SECOND).await.matches('!').count(), 500);
    });
}

#[test]
fn pages_are_bounded_in_jobs_and_bytes() {
    for (bytes, expected) in [(0, [100, 100, 5]), (600_000, [2, 2, 1])] {
        play(async move |scene| {
            let keys =
                Vec::from_iter((0..expected.iter().sum()).map(|key: usize| format!("{key:03}")));
            for key in &keys {
                scene.queue.push(key, vec![0; bytes]).await.unwrap();
            }
            let (mut listed, mut after) = (Vec::new(), None);
            for count in expected {
                let page = scene.queue.first_jobs(after).await.unwrap();
                assert_eq!(page.jobs.len(), count);
                listed.extend(page.jobs.into_iter().map(|job| job.key));
                after = page.next;
            }
            assert_eq!((listed, after), (keys, None));
        });
    }
}

#[test]
fn clear_spares_the_running_job_and_later_pushes() {
    play(async |scene| {
        scene.push(&"a… ".repeat(300)).await;
        scene.worker(4, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "a…");
        assert_eq!(scene.queue.clear("a").await.unwrap(), 300);
        scene.assert_empty();
        scene.push("a2").await;
        assert_eq!(scene.begun_after(58 * SECOND).await, "");
        assert_eq!(scene.begun_after(2 * SECOND).await, "a2");
    });
}

#[test]
fn workers_complete_a_dropped_clear() {
    play(async |scene| {
        scene.push(&"a ".repeat(1000)).await;
        scene.queue.push_once("a", "id", "old").await.unwrap();
        tokio::select! {
            _ = scene.queue.clear("a") => panic!("it takes several calls"),
            () = async { while scene.first("a").await.key_jobs > 1000 {} } => {}
        }
        assert_eq!(scene.queue.push_once("a", "id", "new").await.unwrap(), Pushed::Added);
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "new");
        assert_eq!(scene.reported(""), 0);
        scene.assert_empty();
    });
}

#[test]
fn pause_starts_no_job_until_it_ends() {
    play(async |scene| {
        scene.worker(1, obey).await;
        scene.worker(1, obey).await;
        scene.queue.pause(5 * SECOND).await.unwrap();
        scene.push("a1").await;
        assert_eq!(scene.begun_after(4900 * MS).await, "");
        assert_eq!(scene.begun_after(1200 * MS).await, "a1");
        scene.queue.pause(HOUR).await.unwrap();
        scene.push("a… b…").await;
        assert_eq!(scene.begun_after(300 * MS).await, "");
        scene.queue.resume().await.unwrap();
        assert_eq!(
            scene.begun_after(50 * MS).await.matches('…').count(),
            2,
            "one worker wakes the next"
        );
    });
}

#[test]
fn retry_schedules_a_key_that_an_eviction_has_stranded() {
    play(async |scene| {
        scene.push("a1").await;
        scene.server.remove(&Bytes("lh1:queue:{q}:due".into()));
        scene.worker(1, obey).await;
        let job = scene.first("a").await;
        assert_eq!(
            (job.state, scene.queue.status().await.unwrap().blocked_keys),
            (JobState::Ready, 1)
        );
        assert!(scene.queue.retry(&job).await.unwrap());
        assert_eq!(scene.begun_after(2 * SECOND).await, "a1");
    });
}
