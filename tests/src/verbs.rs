//! Calls every method of every primitive, for tests with missing rights, full servers and lost scripts.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold::FairLockGuard;
use leasehold::rwlock::WriteGuard;
use leasehold::semaphore::Permit;
use leasehold::{
    AcquireError, Any, BackendError, BackendErrorKind, FairLock, Guard, Latch, LatchError,
    LockOptions, MultiLock, RwLock, Semaphore, Session,
};

use crate::scenarios::{Kind, eventually};

/// The methods that failed. The value is the kind of the server's error, or `None` if the method failed for another
/// reason.
pub type Refusals = BTreeMap<&'static str, Option<BackendErrorKind>>;

/// The lease and the longest wait. They are long enough for a machine that stops for a few seconds.
const LONG: Duration = Duration::from_secs(5);

/// The longest lease of any hold. After this time, holds that could not be released have expired.
pub const LONGEST_LEASE: Duration = LONG.saturating_mul(2);

/// How long to wait for a lock that is never released. In this time, the session checks the queue several times.
const FUTILE_WAIT: Duration = Duration::from_secs(3);

/// One held lock of each kind, and an armed latch.
#[derive(Debug)]
pub struct Everything {
    session: Session,
    guards: Vec<(Kind, Guard<Any>)>,
    fair_lock: (FairLock, FairLockGuard),
    rwlock: (RwLock, WriteGuard),
    semaphore: (Semaphore, Permit),
    latch: Latch,
}

fn options() -> LockOptions {
    LockOptions::default().lease(LONG).max_wait(LONG)
}

impl Everything {
    /// Acquires one lock of each kind, and arms the latch.
    pub async fn acquire(session: &Session) -> Self {
        const LEGAL: &str = "legal options";
        const FREE: &str = "it is free";
        let mut guards = Vec::new();
        for kind in Kind::ALL {
            let lock = kind.lock(session, format!("{kind:?}"), options());
            guards.push((*kind, lock.acquire().await.expect(FREE)));
        }
        let fair_lock = FairLock::with_options(session, "f", options()).expect(LEGAL);
        let fair_guard = fair_lock.acquire().await.expect(FREE);
        let rwlock = RwLock::with_options(session, "w", options()).expect(LEGAL);
        let writing = rwlock.write().acquire().await.expect(FREE);
        let semaphore = Semaphore::with_options(session, "s", 4, options()).expect(LEGAL);
        let permit = semaphore.many(2).expect(LEGAL).acquire().await.expect(FREE);
        let latch = Latch::new(session, "l").expect(LEGAL);
        latch.reset().await.expect("an answer");
        assert!(latch.arm(3).await.expect("an answer"));
        Self {
            session: session.clone(),
            guards,
            fair_lock: (fair_lock, fair_guard),
            rwlock: (rwlock, writing),
            semaphore: (semaphore, permit),
            latch,
        }
    }

    /// Calls every method, and releases all locks. It continues after failures, and returns all of them.
    pub async fn use_all(self) -> Refusals {
        let Self { session, guards, .. } = self;
        let locks = guards.into_iter().map(|(kind, guard)| hand_over(&session, kind, guard));
        let (locks, others) = tokio::join!(join_all(locks), async {
            let (one, two, three, four, five) = tokio::join!(
                use_fair_lock(self.fair_lock.0, self.fair_lock.1),
                use_rwlock(self.rwlock.0, self.rwlock.1),
                use_semaphore(self.semaphore.0, self.semaphore.1),
                use_latch(&self.latch),
                use_several(&session),
            );
            [one, two, three, four, five]
        });
        locks.into_iter().chain(others).flatten().collect()
    }
}

/// An error and all its causes.
pub fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (**error).source())
}

/// Turns a result into an option, and records its error.
trait RecordError<T> {
    fn or_record(self, verb: &'static str, refusals: &mut Refusals) -> Option<T>;
}

impl<T, E: Error + 'static> RecordError<T> for Result<T, E> {
    fn or_record(self, verb: &'static str, refusals: &mut Refusals) -> Option<T> {
        let error = match self {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        let refusal =
            causes(&error).filter_map(|cause| cause.downcast_ref::<BackendError>()).next();
        refusals.insert(verb, refusal.map(BackendError::kind));
        None
    }
}

/// Two waiters give up, one of them because the queue is full. A third waiter then gets the lock by the release.
async fn hand_over(session: &Session, kind: Kind, guard: Guard<Any>) -> Refusals {
    let mut refusals = Refusals::new();
    let name = format!("{kind:?}");
    let lock = |kind: Kind, options| kind.lock(session, name.as_str(), options);
    guard.extend(LONGEST_LEASE).await.or_record("extend", &mut refusals);
    let rival = lock(kind.rival(), options().max_waiters(1));
    let (one, two) =
        tokio::join!(rival.acquire_within(FUTILE_WAIT), rival.acquire_within(FUTILE_WAIT));
    for outcome in [one, two] {
        let gave_up = match outcome {
            Err(AcquireError::TimedOut { .. } | AcquireError::Saturated { .. }) => Ok(()),
            other => other.map(drop),
        };
        gave_up.or_record("wait", &mut refusals);
    }
    if Kind::REENTRANT.contains(&kind) {
        let inner = lock(kind, options()).by(guard.owner()).acquire().await;
        if let Some(inner) = inner.or_record("enter again", &mut refusals) {
            inner.release().await.or_record("release", &mut refusals);
        }
    }
    // The third waiter has no `max_waiters`: at a slow server, one that has timed out stays in the queue for a moment.
    let waiting = lock(kind.rival(), options());
    let waiting = tokio::spawn(async move { waiting.acquire().await });
    let waits = async || waiting.is_finished() || rival.has_waiters(1).await;
    eventually("it waits or is refused", waits).await;
    guard.release().await.or_record("release", &mut refusals);
    let granted = waiting.await.expect("no panic inside");
    if let Some(next) = granted.or_record("acquire", &mut refusals) {
        next.release().await.or_record("release", &mut refusals);
    }
    let cooling = lock(kind, options().hold_at_least(Duration::from_millis(20)));
    if let Some(Some(guard)) = cooling.try_acquire().await.or_record("try_acquire", &mut refusals) {
        guard.release().await.or_record("release", &mut refusals);
    }
    refusals
}

async fn use_fair_lock(lock: FairLock, guard: FairLockGuard) -> Refusals {
    let mut refusals = Refusals::new();
    lock.holders().await.or_record("holders", &mut refusals);
    let waiting = lock.clone();
    let waiting = tokio::spawn(async move { waiting.acquire().await.map(drop) });
    let waits =
        async || waiting.is_finished() || lock.queue().await.is_ok_and(|queue| queue.length == 1);
    eventually("it waits or is refused", waits).await;
    lock.queue().await.or_record("queue", &mut refusals);
    lock.cancel(|_| true).await.or_record("cancel", &mut refusals);
    match waiting.await.expect("no panic inside") {
        Err(AcquireError::Cancelled { .. }) => {}
        other => drop(other.or_record("acquire", &mut refusals)),
    }
    let adopted = lock.adopt(&guard.detach()).await.or_record("adopt", &mut refusals);
    lock.force_release(|_| true).await.or_record("force_release", &mut refusals);
    drop(adopted);
    refusals
}

async fn use_rwlock(lock: RwLock, writing: WriteGuard) -> Refusals {
    let mut refusals = Refusals::new();
    lock.holders().await.or_record("holders", &mut refusals);
    if let Some(reading) = lock.downgrade(writing).await.or_record("downgrade", &mut refusals)
        && let Some(writing) =
            lock.try_upgrade(reading).await.or_record("try_upgrade", &mut refusals)
    {
        writing.release().await.or_record("release", &mut refusals);
    }
    let reading = lock.read().acquire().await.or_record("acquire", &mut refusals);
    if let Some(reading) = reading {
        let adopted = lock.adopt_read(&reading.detach()).await.or_record("adopt", &mut refusals);
        lock.force_release(|_| true).await.or_record("force_release", &mut refusals);
        drop(adopted);
    }
    refusals
}

async fn use_semaphore(semaphore: Semaphore, permit: Permit) -> Refusals {
    let mut refusals = Refusals::new();
    semaphore.pause(LONG).await.or_record("pause", &mut refusals);
    semaphore.resume().await.or_record("resume", &mut refusals);
    semaphore.set_limit(5).await.or_record("set_limit", &mut refusals);
    if let Some(adopted) = semaphore.adopt(&permit.detach()).await.or_record("adopt", &mut refusals)
    {
        adopted.release().await.or_record("release", &mut refusals);
    }
    let _forced = semaphore.acquire().await.or_record("acquire", &mut refusals);
    semaphore.holders().await.or_record("holders", &mut refusals);
    semaphore.force_release(|_| true).await.or_record("force_release", &mut refusals);
    refusals
}

async fn use_latch(latch: &Latch) -> Refusals {
    let mut refusals = Refusals::new();
    match latch.wait_within(FUTILE_WAIT).await {
        Err(LatchError::TimedOut { .. }) => {}
        other => drop(other.or_record("wait", &mut refusals)),
    }
    let waiting = latch.clone();
    let waiting = tokio::spawn(async move { waiting.wait_within(LONG).await });
    latch.count_down().await.or_record("count_down", &mut refusals);
    latch.count_down_as("x").await.or_record("count_down", &mut refusals);
    latch.count_down().await.or_record("count_down", &mut refusals);
    waiting.await.expect("no panic inside").or_record("wait", &mut refusals);
    latch.count().await.or_record("count", &mut refusals);
    latch.reset().await.or_record("reset", &mut refusals);
    latch.arm(1).await.or_record("arm", &mut refusals);
    refusals
}

async fn use_several(session: &Session) -> Refusals {
    let mut refusals = Refusals::new();
    let lock = |kind: &Kind| kind.lock(session, format!("several {kind:?}"), options());
    let mutex = |name| Kind::Mutex.lock(session, format!("several mutexes {name}"), options());
    // Mutexes alone take the script's fast path.
    for all in [MultiLock::all(Kind::ALL.iter().map(lock)), MultiLock::all(["a", "b"].map(mutex))] {
        let acquired = all.acquire_within(Duration::ZERO).await;
        if let Some(guard) = acquired.or_record("acquire several", &mut refusals) {
            guard.release().await.or_record("release", &mut refusals);
        }
    }
    refusals
}
