//! The jobs whose instructions are counted, from the push to the release of their key.
//!
//! The worker has one slot, and each job runs until the next one is pushed. So the worker is never idle, and the calls
//! are the same in every run.

use leasehold::JobQueue;
use tokio::sync::{mpsc, oneshot};

use super::steps::{SLICES, end_slice, open_session};
use crate::server::{Meter, connect};

pub const IN_SLICE: usize = 100;

/// Runs all slices. Returns how many scripts were sent for each job.
pub async fn run(in_each_key: usize, url: &str) -> f64 {
    let queue = JobQueue::new(&open_session(url).await, "webhooks").expect("a valid name");
    let mut meter = Meter::connect(&[url.into()], &["evalsha"]).await;
    let mut marks = connect(url).await;
    let push = async |number: usize| {
        let key = format!("account:{}", number / in_each_key);
        queue.push(&key, [b'0'; 100]).await.expect("a push");
    };
    push(0).await;

    let (started, mut running) = mpsc::channel(1);
    let handler = async move |_| {
        let (end, ended) = oneshot::channel();
        started.send(end).await?;
        Ok(ended.await?)
    };
    let worker = queue.clone();
    tokio::spawn(async move { worker.work(1, handler).await });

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
