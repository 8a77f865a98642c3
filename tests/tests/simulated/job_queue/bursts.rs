//! More pushes than a master's window takes.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join_all, poll_immediate};
use futures_util::{FutureExt, StreamExt, stream};
use leasehold_queue::PushError;
use leasehold_simulation::{Cluster, Replicated};
use tokio::task::unconstrained;
use tokio::time::{advance, timeout};

use super::*;

static LARGE: [u8; 1 << 20] = [0; _];

/// How many pushes were added, have an unknown outcome, and were certainly not added.
fn tally(results: &[Result<(), PushError>]) -> [u64; 3] {
    let added = results.iter().flatten().count();
    let unknown = results.iter().filter(|it| matches!(it, Err(PushError::Unknown { .. }))).count();
    [added, unknown, results.len() - added - unknown].map(|it| it as u64)
}

/// Each push has a `JobQueue` of its own, as each request of a service may.
async fn burst(session: &Session, count: usize, payload: &[u8]) -> [u64; 3] {
    let push = async |key: usize| {
        JobQueue::new(session, "q").unwrap().push(&key.to_string(), payload).await
    };
    tally(&join_all((0..count).map(push)).await)
}

/// A session whose server takes 100 Mbit/s.
async fn behind_slow_link(scene: &Scene) -> Session {
    scene.push("loads-the-script").await;
    scene.queue.clear("l").await.unwrap();
    scene.server.slow_down(Duration::from_nanos(80));
    connect().await
}

/// The payloads of the key `a`, in order.
async fn stored_numbers(queue: &JobQueue) -> Vec<u32> {
    let mut page = queue.jobs("a", None).await.unwrap();
    let mut jobs = page.jobs;
    while page.next.is_some() {
        page = queue.jobs("a", page.next).await.unwrap();
        jobs.append(&mut page.jobs);
    }
    jobs.iter().map(|job| u32::from_be_bytes(*job.payload.first_chunk().unwrap())).collect()
}

/// Begins a push after each `gap`, without waiting for the others. Also returns the time of the slowest.
async fn steady(queue: &JobQueue, count: u32, gap: Duration, bytes: usize) -> ([u64; 3], Duration) {
    let push = async |number: u32| {
        sleep(number * gap).await;
        let began = Instant::now();
        (queue.push(&number.to_string(), &LARGE[..bytes]).await, began.elapsed())
    };
    let (results, times): (Vec<_>, Vec<_>) =
        join_all((1..=count).map(push)).await.into_iter().unzip();
    (tally(&results), times.into_iter().max().unwrap())
}

/// The hash slot of the queue `q`.
const SLOT: u16 = 11_958;

/// A cluster in which the first node has all slots, and knows the script.
async fn one_shard(scene: &Scene) -> (Cluster, Session) {
    let cluster = Cluster::start(&scene.network, "node", 1, 1);
    let session = cluster.session().connect().await.unwrap();
    burst(&session, 1, b"").await;
    (cluster, session)
}

#[test]
fn small_pushes_wait_in_order_of_arrival() {
    play(async |scene| {
        scene.network.set_round_trip(200 * MS);
        let began = Instant::now();
        let push = async |number: u32| scene.queue.push("a", number.to_be_bytes()).await;
        assert_eq!(tally(&join_all((0..15_000).map(push)).await), [15_000, 0, 0]);
        assert!(began.elapsed() > 2 * SECOND, "the burst outlasts a call");
        assert!(stored_numbers(&scene.queue).await.into_iter().eq(0..15_000));
    });
}

/// A busy runtime has few rounds. If the line sends less in each than direct pushes do, it never empties after a stall.
#[test]
fn line_sends_over_200_pushes_per_scheduler_round() {
    play(async |scene| {
        let session = connect().await;
        burst(&session, 1, b"").await;
        let mut pushes = pin!(unconstrained(burst(&session, 10_000, b"")));
        let mut rounds = 0;
        while poll_immediate(&mut pushes).await.is_none() {
            advance(10 * MS).await; // Yields once.
            rounds += 1;
        }
        assert_eq!(scene.queue.status().await.unwrap().jobs, 1 + 10_000);
        assert!(10_000 / rounds > 200, "{rounds} rounds");
    });
}

#[test]
fn lasting_overload_fails_pushes_definitely_and_then_ends() {
    play(async |scene| {
        let session = behind_slow_link(scene).await;
        let began = Instant::now();
        let [added, unknown, _] = burst(&session, 5_000, &LARGE).await;
        assert!(added > 200 && unknown == 0, "{added} {unknown}");
        assert!(began.elapsed() < 20 * SECOND);
        assert_eq!(scene.queue.status().await.unwrap().jobs, added);
        assert_eq!(burst(&session, 20, &LARGE).await, [20, 0, 0]);
    });
}

#[test]
fn outage_fails_each_push_within_two_timeouts() {
    play(async |scene| {
        let session = connect().await;
        scene.server.silence_process("test", 20 * SECOND);
        let arrive = async |number: u32| {
            sleep(number * 300 * MS).await;
            timeout(4010 * MS, burst(&session, 50, &LARGE)).await.unwrap()
        };
        let tallies = join_all((0..20).map(arrive)).await;
        assert!(
            tallies.iter().all(|[added, unknown, _]| *added == 0 && *unknown <= 32),
            "{tallies:?}"
        );
        sleep(20 * SECOND).await;
        assert_eq!(burst(&session, 20, &LARGE).await, [20, 0, 0]);
    });
}

#[test]
fn drain_sends_waiting_pushes_until_its_deadline() {
    for (within, expected) in [(MINUTE, 64..65), (2 * SECOND, 32..48)] {
        play(async move |scene| {
            let session = behind_slow_link(scene).await;
            let began = Instant::now();
            let drain = async {
                sleep(MS).await;
                session.drain(within).await.unwrap();
            };
            let ([added, unknown, _], ()) = tokio::join!(burst(&session, 64, &LARGE), drain);
            assert!(expected.contains(&added) && unknown == 0, "{added} {unknown}");
            assert!(began.elapsed() < 6 * SECOND);
            assert_eq!(scene.queue.status().await.unwrap().jobs, added);
        });
    }
}

#[test]
fn dropped_or_unpolled_pushes_fail_no_others() {
    play(async |scene| {
        let session = behind_slow_link(scene).await;
        timeout(MS, burst(&session, 1000, &LARGE)).await.unwrap_err();
        timeout(2 * SECOND, burst(&session, 1, b"")).await.unwrap();
        let mut unpolled =
            stream::iter(0..20).map(|_| scene.queue.push("a", &LARGE[..])).buffered(20);
        unpolled.next().await.unwrap().unwrap();
        scene.push("b").await;
        assert_eq!(tally(&unpolled.collect::<Vec<_>>().await), [19, 0, 0]);
    });
}

#[test]
fn silent_master_holds_up_no_other() {
    play(async |scene| {
        let cluster = Cluster::start(&scene.network, "node", 3, 1);
        let session = cluster.session().connect().await.unwrap();
        burst(&session, 1, b"").await;
        let master = cluster.nodes().iter().find(|node| !node.snapshot().is_empty()).unwrap();
        master.silence_process("test", MINUTE);
        let elsewhere = async {
            sleep(100 * MS).await;
            timeout(50 * MS, JobQueue::new(&session, "b").unwrap().push("a", "")).await
        };
        let ([added, ..], pushed) = tokio::join!(burst(&session, 50, &LARGE), elsewhere);
        assert!(added == 0 && matches!(pushed, Ok(Ok(()))), "{pushed:?}");
    });
}

#[test]
fn only_an_unsent_push_is_retried_after_half_a_minute() {
    play(async |scene| {
        let session = Session::builder("redis://server/").unwrap().response_timeout(MINUTE);
        let session = session.connect().await.unwrap();
        burst(&session, 1, b"").await;
        scene.server.refuse_connections(80 * SECOND);
        scene.server.lose_reply("test", leasehold_simulation::Loss::Break);
        assert_eq!(timeout(32 * SECOND, burst(&session, 1, b"")).await, Ok([0, 1, 0]));
        assert_eq!(burst(&session, 1, b"").await, [1, 0, 0]);
    });
}

#[test]
fn slowly_polled_batch_succeeds_and_lets_others_pass() {
    play(async |scene| {
        let push = async |key: usize| scene.queue.push(&key.to_string(), &LARGE[..100_000]).await;
        let mut batch = stream::FuturesUnordered::from_iter((0..600).map(push));
        while let Some(pushed) = batch.next().await {
            pushed.unwrap();
            sleep(300 * MS).await;
            timeout(10 * MS, scene.push("follow-up")).await.unwrap();
        }
    });
}

#[test]
fn waiting_pushes_are_sent_in_order_without_polling() {
    play(async |scene| {
        let session = connect().await;
        let queue = JobQueue::new(&session, "q").unwrap();
        let push = |number: u32| Box::pin(queue.push("a", number.to_be_bytes()));
        let mut batch = Vec::from_iter((0..10_000).map(push));
        assert!(batch.iter_mut().all(|push| push.now_or_never().is_none()));
        timeout(SECOND, session.drain(MINUTE)).await.unwrap().unwrap();
        assert!(stored_numbers(&scene.queue).await.into_iter().eq(0..10_000));
        sleep(MINUTE).await;
        assert_eq!(tally(&join_all(batch).await), [10_000, 0, 0]);
    });
}

#[test]
fn dropped_waiting_pushes_are_never_sent() {
    play(async |scene| {
        let session = behind_slow_link(scene).await;
        let dropped = timeout(10 * MS, burst(&session, 100, &LARGE));
        assert_eq!(tokio::join!(biased; dropped, burst(&session, 3, b"")).1, [3, 0, 0]);
        sleep(MINUTE).await;
        assert_eq!(scene.queue.status().await.unwrap().jobs, 16 + 3);
    });
}

#[test]
fn small_pushes_succeed_beside_a_saturating_burst() {
    for (count, gap) in [(60, 100 * MS), (600, 10 * MS), (6000, MS)] {
        play(async move |scene| {
            let (cluster, session) = one_shard(scene).await;
            cluster.nodes()[0].slow_down(Duration::from_nanos(80));
            let other = JobQueue::new(&session, "other").unwrap();
            let (large, (small, _)) =
                tokio::join!(burst(&session, 64, &LARGE), steady(&other, count, gap, 100));
            assert_eq!([large, small], [[64, 0, 0], [count.into(), 0, 0]]);
        });
    }
}

#[test]
fn moving_slot_holds_up_no_other_queue() {
    play(async |scene| {
        let (cluster, session) = one_shard(scene).await;
        let [busy, quiet] = ["q", "other"].map(|name| JobQueue::new(&session, name).unwrap());
        let ((), (moving, _), (staying, slowest)) = tokio::join!(
            cluster.move_slot(SLOT, &cluster.nodes()[1], [6 * SECOND, MS, MS, MS]),
            steady(&busy, 60, 80 * MS, LARGE.len()),
            steady(&quiet, 600, 10 * MS, 100),
        );
        assert!(staying == [600, 0, 0] && slowest < 20 * MS, "{staying:?} {slowest:?}");
        assert!(moving[1] == 0 && moving[2] > 0, "{moving:?}");
        assert_eq!(busy.status().await.unwrap().jobs, 1 + moving[0]);
    });
}

/// Afterwards, the queue shares the window again. Otherwise the small pushes would overtake its burst, and time out.
#[test]
fn moved_slot_returns_to_the_common_window() {
    play(async |scene| {
        let (cluster, session) = one_shard(scene).await;
        for node in cluster.nodes().iter().rev() {
            let moving = cluster.move_slot(SLOT, node, [100 * MS; 4]);
            assert_eq!(tokio::join!(moving, burst(&session, 1, b"")).1, [1, 0, 0]);
        }
        let other = JobQueue::new(&session, "other").unwrap();
        steady(&other, 3, SECOND, 0).await;
        cluster.nodes()[0].slow_down(Duration::from_nanos(80));
        let (_, (small, _)) =
            tokio::join!(burst(&session, 64, &LARGE), steady(&other, 600, 10 * MS, 100));
        assert_eq!(small, [600, 0, 0]);
    });
}

#[test]
fn failover_during_a_burst_keeps_each_result_true() {
    for (sentinels, outage) in [(0, MS), (3, MS), (3, SECOND), (3, 10 * SECOND)] {
        play(async move |scene| {
            let group = Replicated::start(&scene.network, 1, 3, sentinels);
            let session = group.session(0).connect().await.unwrap();
            let options = QueueOptions::default().wait_replicas(1, 100 * MS);
            let queue = JobQueue::with_options(&session, "q", options).unwrap();
            queue.push("loads the script", "").await.unwrap();
            scene.network.set_round_trip(100 * MS);
            let fail_over = async {
                sleep(200 * MS).await;
                group.primary().silence_process("test", outage);
                sleep(outage).await;
                group.switch_over();
            };
            let push = async |number: u32| queue.push("a", number.to_be_bytes()).await;
            let pushes = timeout(5 * SECOND, join_all((0..15_000).map(push)));
            let results = tokio::join!(pushes, fail_over).0.unwrap();
            assert_eq!(
                results.iter().all(Result::is_ok),
                outage <= SECOND,
                "{:?}",
                tally(&results)
            );

            sleep(5 * SECOND).await;
            let mut copies = vec![0; results.len()];
            for number in stored_numbers(&queue).await {
                copies[number as usize] += 1;
            }
            for pair in results.into_iter().zip(copies) {
                let is_true =
                    matches!(pair, (Ok(()) | Err(PushError::Unknown { .. }), 1) | (Err(_), 0));
                assert!(is_true, "{pair:?}");
            }
            push(0).await.unwrap();
        });
    }
}
