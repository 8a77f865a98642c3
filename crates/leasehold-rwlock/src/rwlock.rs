//! The read-write lock.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::{Share, rwlock as scripts};
use leasehold_runtime::engine::{Inspect, Spec, exchange, replicated, seen_token};
use leasehold_runtime::{
    AcquireError, AdoptError, BackendError, ConfigError, Exclusive, FencingToken, Guard, Holder,
    LockOptions, Lost, LostReason, Mode, Name, Owner, Queue, Request, Session,
};

use crate::error::{DowngradeError, UpgradeError};

/// The mode of a [`ReadGuard`]: others may read, too.
#[derive(Debug)]
pub enum Read {}

/// The mode of a [`WriteGuard`]: nobody else holds the lock.
#[derive(Debug)]
pub enum Write {}

impl Mode for Read {}
impl Mode for Write {}
impl Exclusive for Write {}

/// An [`RwLock`] held for reading. Dropping it releases the lock.
pub type ReadGuard = Guard<Read>;

/// An [`RwLock`] held for writing. Dropping it releases the lock.
pub type WriteGuard = Guard<Write>;

/// A read-write lock on Redis: of all processes that use the same name, many can read or one can write. By default,
/// acquiring gives up after 5 seconds, and a guard is told to stop after 10 minutes. Both can be changed with
/// [`LockOptions`].
///
/// The session renews the lock until you release or drop its guard. Unlike a local lock, it can be lost while you hold
/// it, and every operation can fail. Clones are cheap.
///
/// # Guarantees
/// * While a guard reports that it writes, no guard of another owner reports that it reads or writes, if Redis is a
///   single server that keeps its data and never evicts keys.
/// * First come, first served. Readers next to each other in the queue enter together, and a waiting writer stops new
///   readers, so neither side starves.
/// * Each reader has a lease of its own. If a process crashes, its lock is free when the lease ends, and its waiting
///   calls are skipped.
/// * You learn when the lock is lost: from the guard, from its release and from an [event](crate::Event).
/// * Each writer has a larger [fencing token](FencingToken) than every writer before it, and a reader can see the [last
///   one](Self::last_token).
/// * You can drop futures and guards at any time. The lock is then released.
///
/// # Not guaranteed
/// A writer can work beside others if one was cut off during a failover, after Redis has evicted a key, after the server's
/// clock was set forward, or when a process was paused for longer than its lease. If that could damage data, let your
/// database check the fencing token.
///
/// Admitting a long queue of readers blocks Redis: about half a second for 10,000. If that many can arrive during one
/// write, give readers a short [`max_wait`](LockOptions::max_wait).
///
/// # Examples
/// In an outage, this refresh can fail at any step. Call it again after a pause: it doesn't repeat a finished update.
/// ```no_run
/// use leasehold::{FencingToken, RwLock, Session, rwlock::UpgradeError};
///
/// async fn refresh_prices(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
///     let prices = RwLock::new(session, "price list")?;
///
///     let reading = prices.read().acquire().await?;
///     if reading.while_held(are_current()).await? {
///         return Ok(());
///     }
///     let writing = match prices.try_upgrade(reading).await {
///         Ok(writing) => writing,
///         // Others are reading. Release the lock, and wait as a writer.
///         Err(UpgradeError::Refused(reading)) => {
///             drop(reading);
///             prices.write().acquire().await?
///         }
///         Err(error) => return Err(error.into()),
///     };
///     // Check again, because another caller may have updated the prices while this one waited.
///     if !writing.while_held(are_current()).await? {
///         writing.while_held(update(writing.fencing_token())).await?;
///     }
///     Ok(())
/// }
/// # async fn are_current() -> bool { true }
/// # async fn update(_token: FencingToken) {}
/// ```
#[derive(Debug, Clone)]
pub struct RwLock {
    read: Request<Read>,
    write: Request<Write>,
}

impl RwLock {
    /// Returns the read-write lock with this name, with default options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is empty or longer than 512 bytes.
    pub fn new(session: &Session, name: impl Into<Name>) -> Result<Self, ConfigError> {
        Self::with_options(session, name, LockOptions::default())
    }

    /// Returns the read-write lock with this name and these options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name or an option is not valid.
    pub fn with_options(
        session: &Session,
        name: impl Into<Name>,
        options: LockOptions,
    ) -> Result<Self, ConfigError> {
        let spec = Spec::new(&scripts::VERBS, session.prefix(), name.into(), session.fit(options))?;
        Ok(Self {
            read: Request::new(session, Arc::new(spec.sharing(Share::Read))),
            write: Request::new(session, Arc::new(spec)),
        })
    }

    /// Returns the request to read: `lock.read().acquire()`, `acquire_within(…)` or `try_acquire()`.
    /// **Unlike in tokio, `read()` alone locks nothing.** If the compiler advises removing `.await`, add `.acquire()` instead.
    ///
    /// Don't acquire the lock again while you read, or you wait for yourself as soon as a writer waits in between. Use
    /// `lock.read().by(guard.owner())` instead, which enters at once.
    pub fn read(&self) -> &Request<Read> {
        &self.read
    }

    /// Returns the request to write: `lock.write().acquire()`, `acquire_within(…)` or `try_acquire()`.
    /// **Unlike in tokio, `write()` alone locks nothing.** If the compiler advises removing `.await`, add `.acquire()` instead.
    ///
    /// A writer can also read, with `lock.read().by(guard.owner())`. That read lock stays held after the writer's release.
    ///
    /// The request can't be awaited, because this line would go on without the lock after a timeout:
    /// ```compile_fail,E0277
    /// # async fn update(lock: leasehold_rwlock::RwLock) {
    /// let _guard = lock.write().await;
    /// # }
    /// ```
    pub fn write(&self) -> &Request<Write> {
        &self.write
    }

    /// Turns a writer into a reader, without a gap, and admits the readers that wait next. One round trip.
    ///
    /// If Redis does not reply, the call is repeated until the lease ends.
    ///
    /// # Errors
    /// * [`Foreign`](DowngradeError::Foreign): the guard belongs to another lock or another session.
    /// * [`Lost`](DowngradeError::Lost): the lock had been lost, or Redis did not reply until its lease had ended.
    /// * [`Backend`](DowngradeError::Backend): Redis was unreachable, or refused the call.
    ///
    /// # Cancel safety
    /// Dropping the future releases the lock.
    pub async fn downgrade(&self, guard: WriteGuard) -> Result<ReadGuard, DowngradeError> {
        Ok(exchange(guard, &self.read, scripts::exchange).await?)
    }

    /// Turns a reader into the writer if nobody else reads. It overtakes waiting writers, and never waits itself, so two
    /// readers that try it don't block each other. One round trip, or three with a quarantine.
    ///
    /// If Redis does not reply, the call is repeated until the lease ends.
    ///
    /// # Errors
    /// * [`Refused`](UpgradeError::Refused): others hold the lock, too.
    /// * [`Foreign`](UpgradeError::Foreign): the guard belongs to another lock or another session.
    /// * [`Lost`](UpgradeError::Lost): the lock had been lost, or Redis did not reply until its lease had ended.
    /// * [`NotReplicated`](UpgradeError::NotReplicated): too few replicas acknowledged the writer.
    /// * [`Backend`](UpgradeError::Backend): Redis was unreachable, refused the call, or is in quarantine.
    ///
    /// # Cancel safety
    /// Dropping the future releases the lock.
    pub async fn try_upgrade(&self, guard: ReadGuard) -> Result<WriteGuard, UpgradeError> {
        let writing = exchange(guard, &self.write, scripts::exchange).await?;
        match replicated(&writing).await {
            Ok(()) => Ok(writing),
            Err(error) => Err(self.undo_upgrade(writing, error).await),
        }
    }

    /// Too few replicas know about the writer, so it becomes a reader again.
    async fn undo_upgrade(&self, writing: WriteGuard, why: AcquireError) -> UpgradeError {
        let name = writing.name().clone();
        let guard = match self.downgrade(writing).await {
            Ok(guard) => guard,
            Err(DowngradeError::Lost(lost)) => return UpgradeError::Lost(lost),
            // The guard is dropped here, which releases the lock.
            Err(DowngradeError::Foreign(_) | DowngradeError::Backend { .. }) => {
                return UpgradeError::Lost(Lost { name, reason: LostReason::Unreachable });
            }
        };
        if let AcquireError::NotReplicated { wanted, acknowledged, .. } = why {
            return UpgradeError::NotReplicated { guard, wanted, acknowledged };
        }
        if let AcquireError::Backend { source, .. } = why {
            return UpgradeError::Backend { guard, source };
        }
        UpgradeError::Lost(Lost { name, reason: LostReason::Shutdown })
    }

    /// Returns the fencing token of the last writer before this reader. What the reader sees is at least as new as what
    /// that writer has left. No round trip.
    ///
    /// `None` if no writer has acquired the lock for an hour ([`fence_memory`](crate::SessionBuilder::fence_memory)).
    pub fn last_token(&self, guard: &ReadGuard) -> Option<FencingToken> {
        seen_token(guard)
    }

    /// Takes over the lock that `owner` holds for reading, often in another process. One round trip.
    ///
    /// Earlier guards of this owner report [`NotOwner`](LostReason::NotOwner).
    ///
    /// # Errors
    /// * [`Lost`](AdoptError::Lost): the owner does not hold the lock for reading.
    /// * [`Closed`](AdoptError::Closed): the session was shut down.
    /// * [`Backend`](AdoptError::Backend): Redis was unreachable, or refused the call.
    ///
    /// # Cancel safety
    /// If the lock was taken over, dropping the future releases it.
    pub async fn adopt_read(&self, owner: &Owner) -> Result<ReadGuard, AdoptError> {
        self.read.by(owner).adopt(scripts::adopt).await
    }

    /// Takes over the lock that `owner` holds for writing, with its fencing token. Otherwise the same as
    /// [`adopt_read`](Self::adopt_read).
    ///
    /// # Errors
    /// As [`adopt_read`](Self::adopt_read).
    pub async fn adopt_write(&self, owner: &Owner) -> Result<WriteGuard, AdoptError> {
        self.write.by(owner).adopt(scripts::adopt).await
    }
}

/// For operators: who holds the lock and who waits for it.
impl RwLock {
    /// Returns whether somebody holds the lock, or it still [cools down](LockOptions::hold_at_least). One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn is_locked(&self) -> Result<bool, BackendError> {
        Inspect::of(&self.write).is_locked().await
    }

    /// Returns how long the lock stays held if nobody renews it; `None` if it is free. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn remaining(&self) -> Result<Option<Duration>, BackendError> {
        Inspect::of(&self.write).remaining().await
    }

    /// Returns who reads and who [writes](Holder::exclusive): at most 128 holds, those that end first. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn holders(&self) -> Result<Vec<Holder>, BackendError> {
        Inspect::of(&self.write).holders().await
    }

    /// Returns who waits for the lock: at most 128 waiters, the next one first. One round trip.
    ///
    /// This is the queue in Redis. Under overload, more callers wait in their processes: see the gauge
    /// `leasehold_throttled`.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn queue(&self) -> Result<Queue, BackendError> {
        Inspect::of(&self.write).queue().await
    }

    /// Ends the holds that match `which`, and returns those that this call ended. Two round trips for up to 128 holds.
    ///
    /// `which` sees every hold that exists throughout the call, but none that is granted in place of those it selects.
    ///
    /// Their guards report [`ForceReleased`](LostReason::ForceReleased), and the next waiters get the lock. The former
    /// holders may still be working then: only the fencing token stops their writes.
    /// ```no_run
    /// # async fn run(lock: leasehold_rwlock::RwLock) -> Result<(), leasehold_rwlock::BackendError> {
    /// let writers = lock.force_release(|holder| holder.exclusive).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call. The holds may have ended.
    ///
    /// # Cancel safety
    /// If the future is dropped, the holds may or may not end.
    pub async fn force_release(
        &self,
        which: impl Fn(&Holder) -> bool,
    ) -> Result<Vec<Holder>, BackendError> {
        Inspect::of(&self.write).force_release(which).await
    }
}
