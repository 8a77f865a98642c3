//! A fan-in: the jobs of a batch count a new latch down, and another client waits for it.

use std::cell::Cell;

use futures_util::future::{FutureExt, join, join_all};
use leasehold::{Latch, Session};

use super::bare::Bare;
use super::repeat::repeat;
use crate::load::{Load, Sample};

pub async fn run(load: &Load, waiters: usize, is_ours: bool) -> Sample {
    let workers = Client::connect(&load.url, is_ours).await;
    let watchers = Client::connect(&load.url, is_ours).await;
    let batch = async || {
        let name = &format!("batch:{}", fastrand::u64(..));
        let is_done = Cell::new(false);
        workers.arm(name, load.tasks).await;
        let waiter = async |_| {
            watchers.wait(name).await;
            assert!(is_done.get(), "the latch has opened before its last job");
        };
        let jobs = async {
            join_all((1..load.tasks).map(|job| workers.count_down(name, job))).await;
            is_done.set(true);
            workers.count_down(name, load.tasks).await;
        };
        join(join_all((0..waiters).map(waiter)), jobs).await;
    };
    repeat(load, 1, &|| batch().boxed_local()).await
}

enum Client {
    Ours(Session),
    Bare(Bare),
}

impl Client {
    async fn connect(url: &str, is_ours: bool) -> Self {
        match is_ours {
            true => Self::Ours(Session::connect(url).await.expect("a server")),
            false => Self::Bare(Bare::connect(url).await),
        }
    }

    async fn arm(&self, name: &str, jobs: usize) {
        match self {
            Self::Ours(session) => {
                assert!(latch(session, name).arm(jobs as u32).await.expect("a reply"))
            }
            Self::Bare(bare) => bare.arm(name, jobs).await,
        }
    }

    async fn count_down(&self, name: &str, job: usize) {
        match self {
            Self::Ours(session) => {
                latch(session, name).count_down_as(job.to_string()).await.expect("a count");
            }
            Self::Bare(bare) => bare.count_down(name, job).await,
        }
    }

    async fn wait(&self, name: &str) {
        match self {
            Self::Ours(session) => latch(session, name).wait().await.expect("an open latch"),
            Self::Bare(bare) => bare.wait(name).await,
        }
    }
}

fn latch(session: &Session, name: &str) -> Latch {
    Latch::new(session, name).expect("a valid name")
}
