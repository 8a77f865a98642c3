//! Readers arrive while another client writes. The time runs from the writer's release until all of them have the lock.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures_util::future::{FutureExt, join, join_all};
use leasehold::{RwLock, Session};
use tokio::sync::{Barrier, Notify};

use super::bare::Bare;
use super::repeat::repeat;
use crate::load::{Load, Sample};

/// Long enough for all readers to begin their wait.
const WRITE_TIME: Duration = Duration::from_millis(80);

pub async fn run(load: &Load, is_ours: bool) -> Sample {
    let writer = Client::connect(&load.url, is_ours).await;
    let readers = Client::connect(&load.url, is_ours).await;
    let hand_overs = RefCell::new(Vec::new());
    let update = async || {
        let writing = Notify::new();
        let released = Cell::new(None::<Instant>);
        let all_inside = Barrier::new(load.tasks);
        let write = async {
            writing.notify_one();
            tokio::time::sleep(WRITE_TIME).await;
            released.set(Some(Instant::now()));
        };
        let read = async || {
            let waited = released.get().expect("no reader enters beside the writer").elapsed();
            // The last reader to arrive is the leader.
            if all_inside.wait().await.is_leader() {
                hand_overs.borrow_mut().push(waited);
            }
        };
        let read_all = async {
            writing.notified().await;
            join_all((0..load.tasks).map(|_| readers.read(read()))).await;
        };
        join(writer.write(write), read_all).await;
    };
    let sample = repeat(load, 1, &|| update().boxed_local()).await;
    // The first update was the warm-up.
    Sample { hand_overs: hand_overs.take().split_off(1), ..sample }
}

enum Client {
    Ours(Box<RwLock>),
    Bare(Bare),
}

impl Client {
    async fn connect(url: &str, is_ours: bool) -> Self {
        if !is_ours {
            return Self::Bare(Bare::connect(url).await);
        }
        let session = Session::connect(url).await.expect("a server");
        Self::Ours(Box::new(RwLock::new(&session, "prices").expect("a valid name")))
    }

    async fn read(&self, work: impl Future<Output = ()>) {
        match self {
            Self::Ours(lock) => {
                let guard = lock.read().acquire().await.expect("a lock");
                work.await;
                guard.release().await.expect("it is still held");
            }
            Self::Bare(bare) => bare.read(work).await,
        }
    }

    async fn write(&self, work: impl Future<Output = ()>) {
        match self {
            Self::Ours(lock) => {
                let guard = lock.write().acquire().await.expect("a lock");
                work.await;
                guard.release().await.expect("it is still held");
            }
            Self::Bare(bare) => bare.write(work).await,
        }
    }
}
