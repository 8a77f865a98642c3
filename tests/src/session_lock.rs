//! Locks of any kind, for tests that open their own sessions. [`scenarios`](crate::scenarios) has another type for
//! tests that leave the sessions to a rig.

use std::ops::Deref;

use leasehold_fair_lock::FairLock;
use leasehold_lua::Keys;
use leasehold_mutex::Mutex;
use leasehold_runtime::engine::{Inspect, Lockable, Member};
use leasehold_runtime::{Any, Guard, LockOptions, Name, Request, Session};
use leasehold_rwlock::RwLock;
use leasehold_semaphore::Semaphore;
use tokio::task::{JoinHandle, LocalSet};

use crate::eventually;
use crate::scenarios::Kind;
use crate::scene::TIMEOUT;

impl Kind {
    /// A kind that cannot be held at the same time. It is the same kind, except that readers only exclude writers.
    #[must_use]
    pub fn rival(self) -> Self {
        if self == Self::Read { Self::Write } else { self }
    }

    /// A lock of this kind. `Read` and `Write` with the same name are the two sides of one read-write lock.
    pub fn lock(self, session: &Session, name: impl Into<Name>, options: LockOptions) -> Lock {
        const LEGAL: &str = "legal options";
        let permits = |name, all| {
            let semaphore =
                Semaphore::with_options(session, name, all, options.clone()).expect(LEGAL);
            semaphore.many(all).expect(LEGAL).member()
        };
        let name = name.into();
        Lock(match self {
            Self::Mutex => Mutex::with_options(session, name, options).expect(LEGAL).member(),
            Self::FairLock => FairLock::with_options(session, name, options).expect(LEGAL).member(),
            Self::Write => {
                RwLock::with_options(session, name, options).expect(LEGAL).write().member()
            }
            Self::Read => {
                RwLock::with_options(session, name, options).expect(LEGAL).read().member()
            }
            Self::OnePermit => permits(name, 1),
            Self::AllPermits => permits(name, 3),
        })
    }
}

/// A lock of any kind. It has the acquire methods of the primitives.
#[derive(Clone, Debug)]
pub struct Lock(Member);

impl Lock {
    /// Its keys.
    #[must_use]
    pub fn keys(&self) -> &Keys {
        self.0.spec().keys()
    }

    /// Whether exactly `count` callers wait for it. Returns `false` if the server does not answer.
    pub async fn has_waiters(&self, count: u64) -> bool {
        let inspect = Inspect::new(self.0.session(), self.0.spec().clone());
        inspect.queue().await.is_ok_and(|queue| queue.length == count)
    }

    /// Spawns a task that acquires the lock, and waits until it is in the queue as the last of `count` waiters.
    pub async fn waiter(&self, count: u64) -> JoinHandle<Guard<Any>> {
        let request = self.0.request().clone();
        let task =
            tokio::spawn(
                async move { request.acquire_within(6 * TIMEOUT).await.expect("granted") },
            );
        eventually(TIMEOUT, "it waits", async || self.has_waiters(count).await).await;
        task
    }
}

impl Deref for Lock {
    type Target = Request<Any>;

    fn deref(&self) -> &Request<Any> {
        self.0.request()
    }
}

/// Lets a multi-lock contain it.
impl Lockable for Lock {
    fn member(&self) -> Member {
        self.0.clone()
    }
}

/// Runs a scenario for several kinds at the same time. If it fails, the panic names the kind.
pub async fn for_each<F: Future<Output = ()> + 'static>(
    kinds: &[Kind],
    scenario: impl Fn(Kind) -> F,
) {
    let together = LocalSet::new();
    let tasks = kinds.iter().map(|kind| (kind, together.spawn_local(scenario(*kind))));
    let tasks: Vec<_> = tasks.collect();
    together.await;
    for (kind, task) in tasks {
        task.await.unwrap_or_else(|error| panic!("{kind:?}: {error}"));
    }
}
