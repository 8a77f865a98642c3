//! The loads whose instructions are counted. One task on one thread makes all calls, and waits for their replies before
//! it makes the next ones. So the calls and their groups are the same in every run, however busy the machine is.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use leasehold::{AcquireError, Guard, LockOptions, Mutex, RwLock, Semaphore, Session};
use leasehold_runtime::Mode;
use redis::aio::MultiplexedConnection;
use tokio::sync::Notify;

use crate::server::{Meter, connect};

/// How often a load is counted, after it has run once to warm up.
pub const SLICES: usize = 5;

const GROUP: usize = 16;

#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Mutex,
    /// Of a semaphore with one permit.
    Permit,
    /// Of a semaphore with a permit for each member of a group.
    Pool,
    Read,
    Write,
}

#[derive(Debug, Clone, Copy)]
pub enum Step {
    /// Acquires a free lock and releases it.
    Alone,
    /// The same, after another acquire of that lock was cancelled.
    BesideTombstone,
    /// Acquires 16 permits of one semaphore at once, and releases them at once.
    OneName,
    /// Acquires 16 free locks at once, and releases them at once.
    Group,
    /// Releases a lock to the first of this many waiters. Then a new one joins the queue.
    HandOver(usize),
    /// Releases 16 permits at once to as many waiters. Then 16 new ones join the queue at once.
    GroupHandOver,
}

impl Step {
    /// How many locks are acquired in a slice. Each slice has a multiple of 50 scripts, because Redis collects the
    /// garbage of Lua after that many.
    pub fn locks(self) -> usize {
        match self {
            Self::Alone | Self::BesideTombstone => 100,
            Self::Group | Self::OneName | Self::GroupHandOver => 25 * self.size(),
            Self::HandOver(_) => 50,
        }
    }

    /// How many locks are acquired in one step.
    fn size(self) -> usize {
        match self {
            Self::Alone | Self::BesideTombstone | Self::HandOver(_) => 1,
            Self::Group | Self::OneName | Self::GroupHandOver => GROUP,
        }
    }
}

/// Runs all slices. Returns how many scripts were sent for each lock.
pub async fn run(kind: Kind, step: Step, url: &str) -> f64 {
    let session = open_session(url).await;
    let options = || LockOptions::default().wait_forever();
    let name = |number| format!("order:{number}");
    let mutex = |number| Mutex::with_options(&session, name(number), options());
    let limit = if matches!(kind, Kind::Pool) { GROUP as u32 } else { 1 };
    let semaphore = |number| Semaphore::with_options(&session, name(number), limit, options());
    let rwlock = |number| RwLock::with_options(&session, name(number), options());
    // Boxed futures shorten the build.
    let slices: LocalBoxFuture<'_, f64> = match kind {
        Kind::Mutex => Box::pin(slices(step, url, create(mutex), |lock| lock.acquire())),
        Kind::Permit | Kind::Pool => {
            Box::pin(slices(step, url, create(semaphore), |lock| lock.acquire()))
        }
        Kind::Read => Box::pin(slices(step, url, create(rwlock), |lock| lock.read().acquire())),
        Kind::Write => Box::pin(slices(step, url, create(rwlock), |lock| lock.write().acquire())),
    };
    slices.await
}

/// The locks of a group, that of the call that stays in flight, and a spare one.
fn create<L>(new: impl Fn(usize) -> Result<L, leasehold::ConfigError>) -> Vec<L> {
    (0..=GROUP + 1).map(|number| new(number).expect("a valid lock")).collect()
}

async fn slices<L, M: Mode, F>(
    step: Step,
    url: &str,
    locks: Vec<L>,
    acquire: impl Fn(&L) -> F,
) -> f64
where
    F: Future<Output = Result<Guard<M>, AcquireError>>,
{
    let (spare, locks) = locks.split_last().expect("locks");
    let (mut meter, mut marks) =
        (Meter::connect(&[url.into()], &["evalsha"]).await, connect(url).await);
    // The first use loads the scripts.
    release(acquire(spare).await).await;

    // A task's calls only form groups while another one is in flight. This one stays in flight.
    let mut _in_flight = None;
    if step.size() > 1 {
        _in_flight = Some(send(acquire(locks.last().expect("locks"))).await);
    }
    let (mut holders, mut waiters) = (Vec::new(), VecDeque::new());
    let join_group = || join_all((0..GROUP).map(|_| join_queue(acquire(spare))));
    match step {
        Step::Alone | Step::Group | Step::OneName => {}
        Step::BesideTombstone => {
            drop(send(acquire(spare)).await);
            release(acquire(spare).await).await;
        }
        Step::GroupHandOver => {
            holders = join_all((0..GROUP).map(|_| acquire(spare))).await;
            waiters.extend(join_group().await);
        }
        Step::HandOver(count) => {
            holders.push(acquire(spare).await);
            for _ in 0..count {
                waiters.push_back(join_queue(acquire(spare)).await);
            }
        }
    }
    for slice in 0..=SLICES {
        let mut left = step.locks();
        while left > 0 {
            match step {
                Step::Alone | Step::BesideTombstone => release(acquire(spare).await).await,
                Step::OneName => {
                    let guards = join_all((0..GROUP).map(|_| acquire(spare))).await;
                    join_all(guards.into_iter().map(release)).await;
                }
                Step::Group => {
                    let guards = join_all(locks[..GROUP].iter().map(&acquire)).await;
                    join_all(guards.into_iter().map(release)).await;
                }
                Step::HandOver(_) => {
                    release(holders.pop().expect("a holder")).await;
                    holders.push(waiters.pop_front().expect("a waiter").await);
                    waiters.push_back(join_queue(acquire(spare)).await);
                }
                Step::GroupHandOver => {
                    join_all(holders.into_iter().map(release)).await;
                    holders = join_all(waiters.drain(..)).await;
                    waiters.extend(join_group().await);
                }
            }
            left -= step.size();
        }
        if slice == 0 {
            meter.end_phase().await;
        }
        end_slice(&mut marks).await;
    }
    if matches!(step, Step::BesideTombstone) {
        let found: Vec<String> =
            redis::cmd("KEYS").arg("*:gone").query_async(&mut marks).await.expect("a reply");
        assert_eq!(found.len(), 1, "the tombstone has to last until the end");
    }
    meter.commands().await / (SLICES * step.locks()) as f64
}

pub async fn open_session(url: &str) -> Session {
    // Valgrind is slow. A late reply would repeat a call, and an old grant would be renewed.
    let patience = Duration::from_secs(30);
    let builder = Session::builder(url).expect("a URL").connect_timeout(patience);
    let builder = builder.response_timeout(patience).grant_lease(patience / 4);
    builder.connect().await.expect("a server")
}

/// Ends the slice in Redis and in this process.
pub async fn end_slice(redis: &mut MultiplexedConnection) {
    redis::cmd("ECHO").arg("").exec_async(redis).await.expect("a reply");
    end_of_slice();
}

/// Callgrind writes what it has counted whenever this is called. In Redis, it does so for each `ECHO`.
#[unsafe(no_mangle)]
#[inline(never)]
fn end_of_slice() {
    std::hint::black_box("the end of a slice");
}

async fn release<M: Mode>(guard: Result<Guard<M>, AcquireError>) {
    guard.expect("a lock").release().await.expect("it is still held");
}

/// Starts an acquire, and returns when the reply has arrived. The acquire has not read it yet.
async fn send<F: Future>(acquire: F) -> Pin<Box<F>> {
    let (mut acquire, woken) = (Box::pin(acquire), Arc::new(Woken::default()));
    poll_once(&mut acquire, &woken.clone().into());
    woken.0.notified().await;
    acquire
}

/// Starts an acquire of a busy lock, and returns when it waits in the queue.
async fn join_queue<F: Future>(acquire: F) -> Pin<Box<F>> {
    let mut acquire = send(acquire).await;
    poll_once(&mut acquire, Waker::noop());
    acquire
}

fn poll_once<F: Future>(future: &mut Pin<Box<F>>, waker: &Waker) {
    let poll = future.as_mut().poll(&mut Context::from_waker(waker));
    assert!(poll.is_pending(), "an acquire has ended too early");
}

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
