//! The mutex.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::mutex as scripts;
use leasehold_runtime::engine::{Inspect, Lockable, Member, Passing, PassingGuard, Spec};
use leasehold_runtime::{
    AcquireError, AdoptError, BackendError, ConfigError, Exclusive, Guard, Holder, LockOptions,
    Mode, Name, Owner, Queue, Request, Session,
};

/// The mode of a [`MutexGuard`]: nobody else holds the lock.
#[derive(Debug)]
pub enum Held {}

impl Mode for Held {}
impl Exclusive for Held {}

/// A held [`Mutex`]. Dropping it releases the lock.
pub type MutexGuard = Guard<Held>;

/// A [`Mutex`] that passes from task to task within a process. See [`Mutex::passing`].
pub type PassingMutex = Passing<Held>;

/// A held [`PassingMutex`]. Dropping it releases the lock.
pub type PassingMutexGuard = PassingGuard<Held>;

/// A mutex on Redis: of all processes that use the same name, only one holds the lock at a time. By default,
/// [`acquire`](Self::acquire) gives up after 5 seconds, and a guard is told to stop after 10 minutes. Both can be
/// changed with [`LockOptions`].
///
/// The session renews the lock until you release or drop its [guard](MutexGuard). Unlike a local mutex, it can be lost
/// while you hold it, and every operation can fail. Clones are cheap.
///
/// # Guarantees
/// * Only one guard at a time reports that it is held, or several of the [same owner](Self::by). This needs a single
///   Redis server that keeps its data and never evicts keys.
/// * Nobody starves. To rely on the exact order of the waiters, use a fair lock.
/// * If a process crashes, its lock is free when the lease ends, and its waiting calls are skipped.
/// * You learn when the lock is lost: from the guard, from its release and from an [event](crate::Event).
/// * Each grant has a larger [fencing token](crate::FencingToken) than every grant before it.
/// * You can drop futures and guards at any time. The lock is then released.
///
/// # Not guaranteed
/// Two holders can work at the same time if one was cut off during a failover, after Redis has evicted the key, after
/// the server's clock was set forward, or when a process was paused for longer than its lease. If that could damage
/// data, let your database check the fencing token.
///
/// # Examples
/// Send the invoices from one machine at a time, and stop if the lock is lost:
/// ```no_run
/// use leasehold::{FencingToken, Mutex, ReleaseError, Session};
///
/// async fn send_invoices(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
///     let mutex = Mutex::new(session, "invoices")?;
///     let Some(guard) = mutex.try_acquire().await? else {
///         println!("another machine is sending the invoices");
///         return Ok(());
///     };
///     let count = guard.while_held(send_all(guard.fencing_token())).await?;
///     println!("{count} invoices sent");
///     // After a drop, the next try could still find the lock busy.
///     match guard.release().await {
///         Err(ReleaseError::Lost(lost)) => return Err(lost.into()),
///         Err(unconfirmed) => eprintln!("{unconfirmed}"), // the work is done all the same
///         Ok(()) => {}
///     }
///     Ok(())
/// }
/// # async fn send_all(_token: FencingToken) -> u32 { 17 }
/// ```
#[derive(Debug, Clone)]
pub struct Mutex {
    request: Request<Held>,
}

impl Mutex {
    /// Returns the mutex with this name, with default options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is empty or longer than 512 bytes.
    pub fn new(session: &Session, name: impl Into<Name>) -> Result<Self, ConfigError> {
        Self::with_options(session, name, LockOptions::default())
    }

    /// Returns the mutex with this name and these options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name or an option is not valid.
    pub fn with_options(
        session: &Session,
        name: impl Into<Name>,
        options: LockOptions,
    ) -> Result<Self, ConfigError> {
        let spec = Spec::new(&scripts::VERBS, session.prefix(), name.into(), session.fit(options))?;
        Ok(Self { request: Request::new(session, Arc::new(spec)) })
    }

    /// Acquires the lock, waiting up to [`LockOptions::max_wait`]: 5 seconds by default.
    ///
    /// If the lock is free, this takes one round trip. Otherwise the call joins the queue, and the holder's release
    /// hands the lock over.
    ///
    /// Don't call this while you hold the lock, or you wait for yourself. Use [`by`](Self::by) instead.
    ///
    /// # Errors
    /// * [`TimedOut`](AcquireError::TimedOut): the lock was busy for the whole wait. The error names the holder.
    /// * [`Saturated`](AcquireError::Saturated): too many others are waiting ([`LockOptions::max_waiters`]).
    /// * [`ValidityTooShort`](AcquireError::ValidityTooShort), [`NotReplicated`](AcquireError::NotReplicated): the lock
    ///   was granted too late, or too few replicas acknowledged it. It was released again.
    /// * [`Quarantined`](AcquireError::Quarantined): the wait ended during a [quarantine](crate::SessionBuilder::quarantine).
    /// * [`Closed`](AcquireError::Closed): the session was shut down.
    /// * [`Backend`](AcquireError::Backend): Redis was unreachable for the whole wait, or refused the call.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the place in the queue. A lock that was granted in that moment is released.
    ///
    /// If you keep the future, keep polling it. A waiter that is not polled for
    /// [2 seconds](crate::SessionBuilder::grant_lease) when its turn comes goes to the back of the queue. If the call
    /// has found the lock free and is not polled again, it can block the lock for a whole lease.
    pub fn acquire(&self) -> impl Future<Output = Result<MutexGuard, AcquireError>> + Send + use<> {
        self.request.acquire()
    }

    /// Acquires the lock, waiting up to `wait`. Otherwise the same as [`acquire`](Self::acquire).
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire).
    pub fn acquire_within(
        &self,
        wait: Duration,
    ) -> impl Future<Output = Result<MutexGuard, AcquireError>> + Send + use<> {
        self.request.acquire_within(wait)
    }

    /// Acquires the lock if it is free and nobody waits for it. Otherwise returns `None`. One round trip, and a second
    /// one if the reply is lost. In an outage, it retries for up to twice the
    /// [`response_timeout`](crate::SessionBuilder::response_timeout), or fails at once if the session knows that Redis is down.
    /// **Unlike in tokio, busy is `Ok(None)` and not an error**, so write `if let Some(guard) = ….await?`, never `if let Ok(…)`.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), except those about waiting.
    ///
    /// # Cancel safety
    /// If the lock was granted, dropping the future releases it again.
    pub fn try_acquire(
        &self,
    ) -> impl Future<Output = Result<Option<MutexGuard>, AcquireError>> + Send + use<> {
        self.request.try_acquire()
    }

    /// Returns a request that acquires the lock for `owner`.
    ///
    /// While the owner holds the lock, it acquires it again at once, up to 64 times. Each guard has its own lease, and
    /// the lock is free when all of them are released.
    ///
    /// A waiter with an owner needs its own place in Redis, so set [`max_waiters`](LockOptions::max_waiters) if the
    /// lock can be overloaded.
    /// ```no_run
    /// # async fn run(mutex: leasehold_mutex::Mutex) -> Result<(), Box<dyn std::error::Error>> {
    /// let outer = mutex.acquire().await?;
    /// let inner = mutex.by(outer.owner()).acquire().await?; // at once, with the same fencing token
    /// # drop(inner);
    /// # Ok(()) }
    /// ```
    pub fn by(&self, owner: &Owner) -> Request<Held> {
        self.request.by(owner)
    }

    /// Returns a [`PassingMutex`]: a version of this mutex that is many times as fast if many tasks of one process hold it
    /// very briefly. Create it once, and give each task a clone.
    ///
    /// The tasks of the process share one place in the queue. When it is their turn, they pass the lock to each other
    /// without the server. A turn ends after 64 holders or 10 ms. Then the lock goes to the next process, so none
    /// starves. Each holder has a larger [fencing token](crate::FencingToken) than the one before.
    ///
    /// On the server, a turn is one hold. So [`queue`](Self::queue) and `max_waiters` count each process once, and
    /// [`holders`](Self::holders) shows one holder for the whole turn. With `hold_at_least` or a fixed lease, the lock
    /// is never passed on. The time that `wait_replicas` takes is part of the wait.
    ///
    /// Passing begins with the first turn after tasks have had to wait for each other. Each call of this method makes a
    /// separate group of tasks, which the server treats like another process.
    ///
    /// If the lock is passed on, its release does not ask the server, and so may not notice that Redis has lost it.
    ///
    /// The tasks get the lock in the order in which they came. If one is not polled for 100 ms when it is next, the
    /// others skip it, and several such tasks cost 200 ms together. Once it is polled again, it returns to its place,
    /// and from then on the others wait for it for up to [2 seconds](crate::SessionBuilder::grant_lease). With a
    /// [fixed](LockOptions::fixed) lease, one that stops just as it takes the lock keeps it until that lease ends.
    ///
    /// The session's thread asks the server for each turn. So if tasks seldom wait for each other, the plain mutex is
    /// faster.
    /// ```no_run
    /// # async fn run(session: leasehold_mutex::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// let counter = leasehold::Mutex::new(&session, "counter")?.passing();
    /// let for_another_task = counter.clone();
    ///
    /// let guard = counter.acquire().await?;
    /// guard.while_held(async { /* a very short piece of work */ }).await?;
    /// # drop(for_another_task);
    /// # Ok(()) }
    /// ```
    pub fn passing(&self) -> PassingMutex {
        Passing::new(&self.request)
    }

    /// Takes over the lock that `owner` holds, often in another process. One round trip.
    ///
    /// Earlier guards of this owner report [`NotOwner`](crate::LostReason::NotOwner).
    /// ```no_run
    /// # async fn run(mutex: leasehold_mutex::Mutex) -> Result<(), Box<dyn std::error::Error>> {
    /// // One process starts the job and sends this text to another one …
    /// let text = mutex.acquire().await?.detach().as_str().to_owned();
    /// // … which continues before the lease ends.
    /// let guard = mutex.adopt(&text.parse()?).await?;
    /// # drop(guard);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// * [`Lost`](AdoptError::Lost): the owner does not hold the lock.
    /// * [`Closed`](AdoptError::Closed): the session was shut down.
    /// * [`Backend`](AdoptError::Backend): Redis was unreachable, or refused the call.
    ///
    /// # Cancel safety
    /// If the lock was taken over, dropping the future releases it.
    pub async fn adopt(&self, owner: &Owner) -> Result<MutexGuard, AdoptError> {
        self.request.by(owner).adopt(|keys, new, _| scripts::adopt(keys, new)).await
    }
}

/// For operators: who holds the lock and who waits for it.
impl Mutex {
    /// Returns whether somebody holds the lock, or it still [cools down](LockOptions::hold_at_least). One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn is_locked(&self) -> Result<bool, BackendError> {
        Inspect::of(&self.request).is_locked().await
    }

    /// Returns how long the lock stays held if nobody renews it; `None` if it is free. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn remaining(&self) -> Result<Option<Duration>, BackendError> {
        Inspect::of(&self.request).remaining().await
    }

    /// Returns who holds the lock. An owner that acquired it again is listed once for each guard. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn holders(&self) -> Result<Vec<Holder>, BackendError> {
        Inspect::of(&self.request).holders().await
    }

    /// Returns who waits for the lock: at most 128 waiters, the next one first. One round trip.
    ///
    /// This is the queue in Redis. Under overload, more callers wait in their processes: see the gauge
    /// `leasehold_throttled`.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call.
    pub async fn queue(&self) -> Result<Queue, BackendError> {
        Inspect::of(&self.request).queue().await
    }

    /// Ends the holds that match `which`, and returns those that this call ended. Two round trips.
    ///
    /// Their guards report [`ForceReleased`](crate::LostReason::ForceReleased), and the next waiter gets the lock. The
    /// former holder may still be working then: only the fencing token stops its writes.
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
        Inspect::of(&self.request).force_release(which).await
    }
}

/// As a member of a multi-lock.
impl Lockable for Mutex {
    fn member(&self) -> Member {
        self.request.member()
    }
}
