//! Producers and workers of either version go on after a loss of keys, and then the working tree repairs the queue.

use fastrand::Rng;
use leasehold::{JobQueue, Session};
use leasehold_tests::job_queue::LASTING_KEYS;

use super::*;

#[tokio::test]
async fn every_stored_job_runs_after_any_loss() {
    both_ways(async |fleet| {
        let session = Session::builder(fleet.server.url()).unwrap().prefix("app:").connect();
        let queue = JobQueue::new(&session.await.unwrap(), &fleet.name("queue")).unwrap();
        let (mut client, mut redis) = (fleet.a("queue").await, fleet.server.client());
        let log = Log::of(&mut [&mut client]).await;
        let mut random = Rng::with_seed(1);
        let mut ids = 1000..;
        let mut push_some = async || {
            for id in ids.by_ref().take(6) {
                client.ask(&format!("queue push {} {id}", random.char('a'..='c'))).await;
            }
        };
        let is_idle = async || {
            let mut locks = fleet.server.keys().await.into_iter();
            !locks.any(|key| key.starts_with(b"app:lh1:fair") && key[key.len() - 2] == b'=')
        };
        for lost in 1..32 {
            queue.push("x", "fails").await.unwrap();
            let has_failed = async || !queue.failed_jobs(None).await.unwrap().jobs.is_empty();
            eventually(PATIENCE, "a job fails", has_failed).await;
            queue.pause(PATIENCE).await.unwrap();
            push_some().await;
            let keys = fleet.server.keys().await;
            let main = keys.iter().find_map(|key| key.strip_suffix(b":jobs")).unwrap();
            let key = |suffix: &str| [main, suffix.as_bytes()].concat();
            for bit in (0..5).filter(|bit| lost >> bit & 1 == 1) {
                redis::cmd("DEL").arg(key(LASTING_KEYS[bit])).exec(&mut redis).unwrap();
            }
            queue.resume().await.unwrap();
            push_some().await;
            queue
                .push_once(
                    "y",
                    &lost.to_string(),
                    [b"\0\n 1|\xff", lost.to_string().as_bytes()].concat(),
                )
                .await
                .unwrap();
            eventually(PATIENCE, "a new key runs", async || {
                log.attempts().contains(&format!("y {lost} "))
            })
            .await;
            queue.pause(PATIENCE).await.unwrap();
            eventually(PATIENCE, "the runs end", is_idle).await;
            push_some().await;

            let stored: Vec<(String, Vec<u8>)> =
                redis::cmd("HGETALL").arg(key(":jobs")).query(&mut redis).unwrap();
            let run_of = |(field, job): &(String, Vec<u8>)| {
                format!("{} {} 1", &field[field.len() - 1..], job[job.len() - 4..].escape_ascii())
            };
            let wanted =
                BTreeSet::from_iter(stored.iter().filter(|it| !it.0.ends_with('x')).map(run_of));
            log.0.as_file().set_len(0).unwrap();
            queue.repair(|_| {}).await.unwrap();
            queue.clear("x").await.unwrap();
            queue.resume().await.unwrap();
            let is_empty = async || queue.status().await.unwrap() == Default::default();
            eventually(PATIENCE, "the queue is empty", is_empty).await;
            assert_eq!(log.attempts(), Vec::from_iter(wanted).join(", "), "{lost:05b}");
        }
    })
    .await;
}
