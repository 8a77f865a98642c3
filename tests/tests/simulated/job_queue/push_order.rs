//! The pushes that one task begins for one key keep their order.

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_queue::PushError;
use leasehold_simulation::Loss;

use super::*;

fn jobs(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("a{number}")).collect()
}

#[test]
fn burst_keeps_its_order_through_broken_connections() {
    for (count, breaks) in [(500, 0), (500, 1), (500, 3), (10_000, 2)] {
        play(async move |scene| {
            scene.push("b").await;
            let began = Instant::now();
            scene.push("b").await;
            let round_trip = began.elapsed().max(MS);
            let pushes = join_all(jobs(count).into_iter().map(|job| scene.queue.push("a", job)));
            let (pushed, ()) = tokio::join!(biased; pushes, async {
                for _ in 0..breaks {
                    scene.server.cut_process("test");
                    sleep(30 * MS).await;
                }
            });
            pushed.into_iter().for_each(Result::unwrap);
            assert!(began.elapsed() < 400 * round_trip, "{:?}", began.elapsed());
            scene.queue.clear("b").await.unwrap();
            scene.worker(1, obey).await;
            assert!(
                scene.begun_after(2 * MINUTE).await == jobs(count).join(" "),
                "{count}, {breaks}"
            );
        });
    }
}

#[test]
fn refusal_fails_the_later_pushes_of_its_key_only() {
    play_with(QueueOptions::default().max_backlog(1_000_000), async |scene| {
        let large = vec![0; 90_000];
        while scene.queue.push("a", &large).await.is_ok() {}
        let pushes = [("a", &large[..]), ("a", b"small"), ("b", b"small")];
        let pushed = join_all(pushes.map(|(key, job)| scene.queue.push(key, job))).await;
        let is_full = |it: &_| matches!(it, Err(PushError::KeyFull { .. }));
        assert!(pushed[..2].iter().all(is_full) && pushed[2].is_ok(), "{pushed:?}");
        scene.queue.push("a", "small").await.unwrap();
    });
}

#[test]
fn dropped_or_forgotten_push_holds_up_no_other() {
    play(async |scene| {
        scene.server.lose_reply("test", Loss::Break);
        assert!(scene.queue.push("a", "a1").now_or_never().is_none());
        scene.push("a2").await;
        let mut forgotten = Box::pin(scene.queue.push("a", "a3"));
        assert!((&mut forgotten).now_or_never().is_none());
        for pause in [SECOND, HOUR] {
            sleep(pause).await;
            let began = Instant::now();
            scene.push("a4").await;
            assert!(began.elapsed() < SECOND);
        }
    });
}
