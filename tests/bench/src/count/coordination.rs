//! The counted loads of multi-locks and latches.

use std::time::Duration;

use leasehold::multi_lock::Lockable;
use leasehold::{Latch, MultiLock, Mutex, Session};

use super::steps::{SLICES, end_slice, open_session};
use crate::server::{Meter, connect};

#[derive(Clone, Copy)]
pub enum Operation {
    /// Acquires and releases a multi-lock with this many free members.
    Free(usize),
    /// The same, but another session holds the middle member until the multi-lock waits for it.
    OneBusy(usize),
    /// Counts one of 200 jobs with a new `Latch`.
    Count,
}

impl Operation {
    pub fn in_slice(self) -> usize {
        match self {
            Self::Free(members) | Self::OneBusy(members) if members > 8 => 12,
            Self::Free(_) | Self::OneBusy(_) => 50,
            Self::Count => 200,
        }
    }
}

/// Runs all slices. Returns how many scripts were sent for each operation.
pub async fn run(operation: Operation, url: &str) -> f64 {
    let (session, rival) = (open_session(url).await, open_session(url).await);
    let mut meter = Meter::connect(&[url.into()], &["evalsha"]).await;
    let mut marks = connect(url).await;
    for slice in 0..=SLICES {
        let latch = || Latch::new(&session, format!("batch:{slice}")).expect("a valid name");
        for number in 0..operation.in_slice() {
            match operation {
                Operation::Free(members) => lock_all(&session, members, None).await,
                Operation::OneBusy(members) => lock_all(&session, members, Some(&rival)).await,
                Operation::Count => {
                    if number == 0 {
                        latch().arm(operation.in_slice() as u32).await.expect("a reply");
                    }
                    latch().count_down_as(number.to_string()).await.expect("an armed latch");
                }
            }
        }
        if slice == 0 {
            meter.end_phase().await;
        }
        end_slice(&mut marks).await;
    }
    meter.commands().await / (SLICES * operation.in_slice()) as f64
}

/// Acquires and releases a multi-lock. A `rival` first acquires the middle member, and then hands it over.
pub async fn lock_all(session: &Session, members: usize, rival: Option<&Session>) {
    let mutex = |session, at| Mutex::new(session, format!("item:{at:02}")).expect("a valid name");
    let held = match rival {
        Some(rival) => Some(mutex(rival, members / 2).acquire().await.expect("a lock")),
        None => None,
    };
    let (middle, mut position) = mutex(session, members / 2).member().request().with_position();
    let others = (0..members).filter(|at| *at != members / 2).map(|at| mutex(session, at));
    let lock = MultiLock::all(others).and(&middle);
    let hand_over = async {
        let Some(held) = held else { return };
        // The refused call for all members ends a first wait, which had no position.
        while position.next().await.is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        held.release().await.expect("it is still held");
    };
    let (guard, ()) = tokio::join!(lock.acquire_within(Duration::from_secs(60)), hand_over);
    guard.expect("all locks").release().await.expect("they are still held");
}
