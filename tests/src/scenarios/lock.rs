//! One type for all kinds of locks, so that a scenario is written only once.

use std::future::pending;
use std::time::Duration;

use leasehold_fair_lock::FairLock;
use leasehold_mutex::Mutex;
use leasehold_runtime::engine::seen_token;
use leasehold_runtime::{
    AcquireError, AdoptError, Any, ExtendError, FencingToken, Guard, Holder, LockOptions, Lost,
    LostReason, Mode, Owner, Queue, ReleaseError,
};
use leasehold_rwlock::RwLock;
use leasehold_semaphore::{PassingPermit, PassingSemaphore, Semaphore};

use super::Client;

/// The kinds of lock that a scenario can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are clear")]
pub enum Kind {
    Mutex,
    FairLock,
    /// The write side of a read-write lock.
    Write,
    /// The read side of a read-write lock. Several clients can hold it at the same time.
    Read,
    /// The only permit of a semaphore.
    OnePermit,
    /// All three permits of a semaphore.
    AllPermits,
}

impl Kind {
    /// All kinds.
    pub const ALL: &[Self] =
        &[Self::Mutex, Self::FairLock, Self::Write, Self::Read, Self::OnePermit, Self::AllPermits];
    /// The kinds that only one client can hold at a time.
    pub const EXCLUSIVE: &[Self] =
        &[Self::Mutex, Self::FairLock, Self::Write, Self::OnePermit, Self::AllPermits];
    /// The kinds that their owner can acquire again.
    pub const REENTRANT: &[Self] = &[Self::Mutex, Self::FairLock, Self::Write, Self::Read];
}

/// A lock of any kind.
#[derive(Clone, Debug)]
pub struct Lock {
    client: Client,
    object: Object,
    owner: Option<Owner>,
}

#[derive(Clone, Debug)]
enum Object {
    Mutex(Mutex),
    FairLock(FairLock),
    Write(RwLock),
    Read(RwLock),
    Permits(Semaphore, u32),
}

/// A guard of any kind.
#[derive(Debug)]
pub struct Hold {
    client: Client,
    guard: AnyGuard,
    /// The fencing token. Readers have the last writer's token, and permits have none.
    pub token: Option<FencingToken>,
}

#[derive(Debug)]
enum AnyGuard {
    Plain(Guard<Any>),
    Passing(PassingPermit),
}

/// Calls the same method on every kind of lock.
macro_rules! each {
    ($lock:ident, $view:ident => $guard:expr) => {{
        // Without an owner, an acquire takes the ordinary path, on which its plan is deferred and may be shared.
        match (&$lock.object, &$lock.owner) {
            (Object::Mutex(lock), None) => each!(@ $view = lock, $guard),
            (Object::FairLock(lock), None) => each!(@ $view = lock, $guard),
            (Object::Write(lock), None) => each!(@ $view = lock.write(), $guard),
            (Object::Read(lock), None) => each!(@ $view = lock.read(), $guard),
            (Object::Mutex(lock), Some(owner)) => each!(@ $view = lock.by(owner), $guard),
            (Object::FairLock(lock), Some(owner)) => each!(@ $view = lock.by(owner), $guard),
            (Object::Write(lock), Some(owner)) => each!(@ $view = lock.write().by(owner), $guard),
            (Object::Read(lock), Some(owner)) => each!(@ $view = lock.read().by(owner), $guard),
            (Object::Permits(lock, permits), _) => each!(@ $view = lock.many(*permits).expect("legal"), $guard),
        }
    }};
    (@ $view:ident = $object:expr, $guard:expr) => {{
        let $view = $object;
        $guard.map(|guard| guard.map(any))
    }};
}

/// Calls the same method for operators on every kind of lock.
macro_rules! inspect {
    ($lock:ident, $object:ident => $call:expr) => {
        async {
            let answer = match &$lock.object {
                Object::Mutex($object) => $call.await,
                Object::FairLock($object) => $call.await,
                Object::Write($object) | Object::Read($object) => $call.await,
                Object::Permits($object, _) => $call.await,
            };
            answer.expect("the server answers")
        }
    };
}

impl Lock {
    pub(super) fn new(client: &Client, kind: Kind, name: &str, options: LockOptions) -> Self {
        let session = client.session();
        let object = match kind {
            Kind::Mutex => Mutex::with_options(session, name, options).map(Object::Mutex),
            Kind::FairLock => FairLock::with_options(session, name, options).map(Object::FairLock),
            Kind::Write => RwLock::with_options(session, name, options).map(Object::Write),
            Kind::Read => RwLock::with_options(session, name, options).map(Object::Read),
            Kind::OnePermit => Semaphore::with_options(session, name, 1, options)
                .map(|lock| Object::Permits(lock, 1)),
            Kind::AllPermits => Semaphore::with_options(session, name, 3, options)
                .map(|lock| Object::Permits(lock, 3)),
        };
        Self { client: client.clone(), object: object.expect("valid options"), owner: None }
    }

    /// The same lock, acquired by this owner.
    #[must_use]
    pub fn by(&self, owner: &Owner) -> Self {
        Self { owner: Some(owner.clone()), ..self.clone() }
    }

    /// The client that uses it.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The fair lock itself, for methods that the other kinds do not have.
    ///
    /// # Panics
    /// If this is another kind of lock.
    #[must_use]
    pub fn fair(&self) -> &FairLock {
        let Object::FairLock(lock) = &self.object else { panic!("not a fair lock: {self:?}") };
        lock
    }

    fn hold(&self, (token, guard): (Option<FencingToken>, Guard<Any>)) -> Hold {
        Hold { client: self.client.clone(), guard: AnyGuard::Plain(guard), token }
    }

    fn passing(&self) -> Option<PassingSemaphore> {
        let Object::Permits(semaphore, permits) = &self.object else { return None };
        Some(semaphore.passing(self.client.0.turn?).many(*permits).expect("legal"))
    }

    fn passing_hold(&self, permit: PassingPermit) -> Hold {
        Hold { client: self.client.clone(), guard: AnyGuard::Passing(permit), token: None }
    }

    /// Acquires the lock if it is free.
    pub async fn try_acquire(&self) -> Result<Option<Hold>, AcquireError> {
        if let Some(semaphore) = self.passing() {
            let permit = self.client.run(Box::pin(semaphore.try_acquire())).await?;
            return Ok(permit.map(|permit| self.passing_hold(permit)));
        }
        let acquiring = async { each!(self, lock => lock.try_acquire().await) };
        Ok(self.client.run(acquiring).await?.map(|acquired| self.hold(acquired)))
    }

    /// Acquires the lock, waiting up to `wait`.
    pub async fn acquire_within(&self, wait: Duration) -> Result<Hold, AcquireError> {
        if let Some(semaphore) = self.passing() {
            let permit = self.client.run(Box::pin(semaphore.acquire_within(wait))).await?;
            return Ok(self.passing_hold(permit));
        }
        let acquiring = async { each!(self, lock => lock.acquire_within(wait).await.map(Some)) };
        let acquired = self.client.run(acquiring).await?;
        Ok(self.hold(acquired.expect("it was acquired")))
    }

    /// Acquires the lock. The test fails if that takes longer than a minute.
    pub async fn acquire(&self) -> Hold {
        self.acquire_within(Duration::from_secs(60)).await.expect("it is granted")
    }

    /// Continues the hold of this owner.
    pub async fn adopt(&self, owner: &Owner) -> Result<Hold, AdoptError> {
        let adopting = async {
            Ok(match &self.object {
                Object::Mutex(lock) => any(lock.adopt(owner).await?),
                Object::FairLock(lock) => any(lock.adopt(owner).await?),
                Object::Write(lock) => any(lock.adopt_write(owner).await?),
                Object::Read(lock) => any(lock.adopt_read(owner).await?),
                Object::Permits(lock, _) => any(lock.adopt(owner).await?),
            })
        };
        self.client.run(adopting).await.map(|adopted| self.hold(adopted))
    }

    /// All holders that the server knows.
    pub async fn holders(&self) -> Vec<Holder> {
        self.client.run(inspect!(self, lock => lock.holders())).await
    }

    /// Whether the server would refuse another holder now.
    pub async fn is_locked(&self) -> bool {
        self.client.run(inspect!(self, lock => lock.is_locked())).await
    }

    /// How long the lock stays held without further renewals, according to the server.
    pub async fn remaining(&self) -> Option<Duration> {
        self.client.run(inspect!(self, lock => lock.remaining())).await
    }

    /// The queue of the lock.
    pub async fn queue(&self) -> Queue {
        self.client.run(inspect!(self, lock => lock.queue())).await
    }

    /// The traces of all waiters, in the order of the queue.
    pub async fn waiters(&self) -> Vec<String> {
        self.queue().await.waiters.iter().map(|waiter| waiter.trace.to_string()).collect()
    }

    /// Ends every hold, as an operator would. Returns those that this call has ended.
    pub async fn force_release(&self) -> Vec<Holder> {
        self.client.run(inspect!(self, lock => lock.force_release(|_| true))).await
    }
}

fn any<M: Mode>(guard: Guard<M>) -> (Option<FencingToken>, Guard<Any>) {
    (seen_token(&guard), guard.into_any())
}

impl Hold {
    fn plain(&self) -> &Guard<Any> {
        let AnyGuard::Plain(guard) = &self.guard else { panic!("a passing permit lacks this") };
        guard
    }

    /// Releases the lock and returns the result.
    pub async fn try_release(self) -> Result<(), ReleaseError> {
        match self.guard {
            AnyGuard::Plain(guard) => self.client.run(guard.release()).await,
            AnyGuard::Passing(permit) => self.client.run(Box::pin(permit.release())).await,
        }
    }

    /// Releases the lock. The test fails if it was lost before. With `passing`, this also waits while the permit may be idle.
    pub async fn release(self) {
        let turn = self.client.0.turn;
        self.try_release().await.expect("it was held until its release");
        if let Some(turn) = turn {
            tokio::time::sleep(turn / 5).await;
        }
    }

    /// Waits until the lock is lost.
    pub async fn lost(&self) -> LostReason {
        match &self.guard {
            AnyGuard::Plain(guard) => self.client.run(guard.lost()).await,
            AnyGuard::Passing(_) => self.while_held(pending::<()>()).await.unwrap_err().reason,
        }
    }

    /// Runs `work`, and cancels it if the lock is lost.
    pub async fn while_held<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        match &self.guard {
            AnyGuard::Plain(guard) => self.client.run(guard.while_held(work)).await,
            AnyGuard::Passing(permit) => self.client.run(permit.while_held(work)).await,
        }
    }

    /// How long the lock is still held for certain.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.plain().remaining()
    }

    /// Extends the lease, so that it lasts at least this long from now.
    pub async fn extend(&self, by: Duration) -> Result<(), ExtendError> {
        self.client.run(self.plain().extend(by)).await
    }

    /// Gives the guard up without releasing the lock. Another client can adopt it.
    #[must_use]
    pub fn detach(self) -> Owner {
        let AnyGuard::Plain(guard) = self.guard else { panic!("a passing permit lacks this") };
        guard.detach()
    }

    /// Whether the lock is still held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        match &self.guard {
            AnyGuard::Plain(guard) => guard.is_held(),
            AnyGuard::Passing(permit) => permit.is_held(),
        }
    }

    /// The owner of the lock.
    #[must_use]
    pub fn owner(&self) -> &Owner {
        self.plain().owner()
    }

    /// A name for this hold in logs and lists. The server knows it too.
    #[must_use]
    pub fn trace(&self) -> String {
        let AnyGuard::Passing(permit) = &self.guard else {
            return self.plain().trace().to_string();
        };
        // It shows its trace only there.
        let shown = format!("{permit:?}");
        shown.split("Trace(").nth(1).and_then(|it| it.split(')').next()).unwrap().to_owned()
    }
}
