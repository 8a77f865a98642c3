//! The jobs whose instructions are counted, from the push to the release of their key.

use std::time::Duration;

use leasehold::JobQueue;
use tokio::sync::{mpsc, oneshot};

use super::steps::{SLICES, end_slice, open_session};
use crate::server::{Meter, connect};

pub const IN_SLICE: usize = 100;
pub const LONE_IN_SLICE: usize = 50;

/// Lets the worker become idle, even under valgrind. Asking Redis about that would add to its count.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs all slices. Returns how many scripts were sent for each job.
///
/// The worker has one slot, and each job runs until the next one is pushed. So the worker is never idle, and the calls
/// are the same in every run.
pub async fn run(in_each_key: usize, url: &str) -> f64 {
    let queue = JobQueue::new(&open_session(url).await, "webhooks").expect("a valid name");
    let mut meter = Meter::connect(&[url.into()], &["evalsha"]).await;
    let mut marks = connect(url).await;
    let push = async |number: usize| {
        let key = format!("account:{}", number / in_each_key);
        queue.push(&key, [b'0'; 100]).await.expect("a push");
    };
    push(0).await;

    let mut running = start_worker(queue.clone(), 1);
    for slice in 0..=SLICES {
        for number in 1..=IN_SLICE {
            let end = running.recv().await.expect("a worker");
            push(slice * IN_SLICE + number).await;
            end.send(()).expect("a running job");
        }
        if slice == 0 {
            meter.end_phase().await;
        }
        end_slice(&mut marks).await;
    }
    meter.commands().await / (SLICES * IN_SLICE) as f64
}

/// As [`run`], but each job is pushed to an empty queue, and wakes a worker with spare slots.
pub async fn run_alone(url: &str) -> f64 {
    let queue = JobQueue::new(&open_session(url).await, "webhooks").expect("a valid name");
    let mut meter = Meter::connect(&[url.into()], &["evalsha"]).await;
    let mut marks = connect(url).await;
    let mut running = start_worker(queue.clone(), 16);
    for slice in 0..=SLICES {
        for number in 0..LONE_IN_SLICE {
            let key = format!("account:{}", slice * LONE_IN_SLICE + number);
            queue.push(&key, [b'0'; 100]).await.expect("a push");
            running.recv().await.expect("a worker").send(()).expect("a running job");
            tokio::time::sleep(PAUSE).await;
        }
        if slice == 0 {
            meter.end_phase().await;
        }
        end_slice(&mut marks).await;
    }
    meter.commands().await / (SLICES * LONE_IN_SLICE) as f64
}

/// For each job that starts, the channel delivers a sender that ends it.
fn start_worker(queue: JobQueue, slots: usize) -> mpsc::Receiver<oneshot::Sender<()>> {
    let (started, running) = mpsc::channel(1);
    let handler = async move |_| {
        let (end, ended) = oneshot::channel();
        started.send(end).await?;
        Ok(ended.await?)
    };
    tokio::spawn(async move { queue.work(slots, handler).await });
    running
}
