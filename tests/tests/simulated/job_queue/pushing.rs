use futures_util::future::join_all;
use leasehold_queue::{BackendErrorKind, PushError, Pushed};
use leasehold_simulation::Loss;

use super::*;

#[test]
fn resent_push_adds_one_job_and_keeps_its_answer() {
    play(async |scene| {
        scene.push("a1").await;
        scene.server.lose_reply("test", Loss::Break);
        scene.push("a2").await;
        for answer in [Pushed::Added, Pushed::Known] {
            scene.server.lose_reply("test", Loss::Break);
            assert_eq!(scene.queue.push_once("a", "3", "a3").await.unwrap(), answer);
        }
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "a1 a2 a3");
    });
}

#[test]
fn unanswered_push_is_unknown_and_safe_to_repeat() {
    play(async |scene| {
        scene.push("a1").await;
        scene.server.lose_reply("test", Loss::Silence);
        let lost = scene.queue.push_once("a", "2", "a2").await;
        assert!(matches!(lost, Err(PushError::Unknown { .. })), "{lost:?}");
        assert_eq!(scene.queue.push_once("a", "2", "a2").await.unwrap(), Pushed::Known);
    });
}

#[test]
fn id_counts_within_its_key_for_its_time() {
    play_with(QueueOptions::default().remember_ids(5 * MINUTE), async |scene| {
        scene.worker(1, obey).await;
        let push = async |key, id| scene.queue.push_once(key, id, "").await.unwrap();
        assert_eq!(
            [push("a", "bc").await, push("ab", "c").await, push("b", "bc").await],
            [Pushed::Added; 3]
        );
        scene.push("a").await; // This is remembered for a shorter time.
        sleep(5 * MINUTE - SECOND).await;
        assert_eq!(push("a", "bc").await, Pushed::Known);
        sleep(SECOND + MS).await;
        assert_eq!(push("a", "bc").await, Pushed::Added);
    });
}

#[test]
fn backlog_is_bounded_for_pushes_that_arrive_at_once() {
    play_with(QueueOptions::default().max_backlog(100_000), async |scene| {
        let push = async |key: char| scene.queue.push(&key.to_string(), [0; 1000 - 161]).await;
        let flood = join_all((0..3000).map(|_| push('a'))).await;
        assert_eq!(
            flood.iter().filter(|it| matches!(it, Err(PushError::KeyFull { .. }))).count(),
            2990
        );
        assert!(join_all(('b'..='j').cycle().take(90).map(push)).await.iter().all(Result::is_ok));
        let before = scene.server.snapshot();
        assert!(matches!(scene.queue.push_once("k", "id", "").await, Err(PushError::Full { .. })));
        assert_eq!(scene.server.snapshot(), before);

        scene.server.lose_reply("test", Loss::Break);
        assert!(matches!(push('k').await, Err(PushError::Unknown { source: None, .. })));
        scene.worker(4, succeed).await;
        sleep(SECOND).await;
        scene.assert_empty();
        push('a').await.unwrap();
    });
}

#[test]
fn bad_input_is_refused_without_a_call() {
    play_with(QueueOptions::default().max_backlog(100_000), async |scene| {
        let (session, long) = (connect().await, "x".repeat(513));
        let commands = scene.server.commands();
        for (key, id, setting) in
            [("", "1", "key"), (&*long, "1", "key"), ("a", "", "id"), ("a", &long[..129], "id")]
        {
            let refused = scene.queue.push_once(key, id, "").await;
            assert!(
                matches!(&refused, Err(PushError::Config(it)) if it.setting() == setting),
                "{refused:?}"
            );
        }
        for (queue, most) in
            [(&scene.queue, 10_000 - 130), (&JobQueue::new(&session, "q").unwrap(), 1 << 20)]
        {
            let refused = queue.push_once("a", "1", vec![0; most + 1]).await;
            assert!(
                matches!(refused, Err(PushError::TooLarge { limit, .. }) if limit == most as u64),
                "{refused:?}"
            );
        }
        let usual = QueueOptions::default;
        for (options, setting) in [
            (usual().attempts(0), "attempts"),
            (usual().backoff(MINUTE, SECOND), "backoff"),
            (usual().time_limit(169 * HOUR), "time_limit"),
            (usual().remember_ids(MS / 2), "remember_ids"),
            (usual().max_backlog(256), "max_backlog"),
            (usual().wait_replicas(1, 16 * SECOND), "wait_replicas"),
            (usual().lease(25 * HOUR), "lease"),
        ] {
            assert_eq!(
                JobQueue::with_options(&session, "q", options).unwrap_err().setting(),
                setting
            );
        }
        assert_eq!(JobQueue::new(&session, "").unwrap_err().setting(), "name");
        assert_eq!(scene.queue.work(0, succeed).await.unwrap_err().setting(), "slots");
        assert_eq!(scene.queue.clear("").await.unwrap(), 0);
        assert_eq!(scene.server.commands(), commands);
    });
}

#[test]
fn full_server_refuses_pushes_while_workers_empty_it() {
    play(async |scene| {
        scene.push("a1 a2 b1 c1").await;
        let guard = scene.queue.lock("c").unwrap().acquire().await.unwrap();
        scene.server.fill_until(Instant::now() + MINUTE);
        let refused = scene.queue.push("a", "a3").await.unwrap_err();
        assert!(
            matches!(&refused, PushError::Backend { source, .. } if source.kind() == BackendErrorKind::OutOfMemory)
        );
        scene.queue.lock("d").unwrap().acquire().await.unwrap_err();
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "a1 a2 b1");
        drop(guard);
        assert_eq!(scene.begun_after(2 * SECOND).await, "c1");
        scene.assert_empty();
    });
}

#[test]
fn concurrent_pushes_share_calls_and_keep_their_answers() {
    play(async |scene| {
        let session = connect().await;
        let queues = ["q", "other"].map(|name| JobQueue::new(&session, name).unwrap());
        queues[1].push("a", "loads the script").await.unwrap();
        let before = scene.server.commands();
        let push = async |number: usize| {
            let id = (number / 4).to_string();
            queues[number % 2].push_once("a", &id, &id).await.unwrap()
        };
        scene.server.lose_reply("test", Loss::Break);
        let answers = join_all((0..24).map(push)).await;
        assert_eq!(answers, [Pushed::Added, Pushed::Added, Pushed::Known, Pushed::Known].repeat(6));
        assert!(scene.server.commands() - before < 12);
        assert_eq!(queues[1].status().await.unwrap().jobs, 7);
        scene.worker(1, obey).await;
        assert_eq!(scene.begun_after(SECOND).await, "0 1 2 3 4 5");
    });
}
