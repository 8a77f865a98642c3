//! The fair lock.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::{fair, mutex};
use leasehold_runtime::engine::{Inspect, Lockable, Member, Spec};
use leasehold_runtime::{
    AcquireError, AdoptError, BackendError, ConfigError, Exclusive, Guard, Holder, LockOptions,
    Mode, Name, Owner, Place, Position, Queue, Request, Session, Waiter,
};

/// The mode of a [`FairLockGuard`]: nobody else holds the lock.
#[derive(Debug)]
pub enum Held {}

impl Mode for Held {}
impl Exclusive for Held {}

/// A held [`FairLock`]. Dropping it releases the lock.
pub type FairLockGuard = Guard<Held>;

/// A mutex on Redis that serves its waiters in order of arrival. By default, [`acquire`](Self::acquire) gives
/// up after 5 seconds, and a guard is told to stop after 10 minutes. Both can be changed with [`LockOptions`].
///
/// Waiters can watch their [position](Self::with_position), and operators can [cancel](Self::cancel) a wait. A fair
/// lock and a mutex with the same name don't exclude each other.
///
/// **Set [`max_waiters`](LockOptions::max_waiters) if the lock can be overloaded.** Unlike a mutex, a fair lock needs a
/// place in Redis for every waiter. Without a bound, waiters can keep Redis too busy to serve them. See the guide's
/// page *Overload and hot keys*.
///
/// The session renews the lock until you release or drop its [guard](FairLockGuard). Unlike a local lock, it can be
/// lost while you hold it, and every operation can fail. Clones are cheap.
///
/// # Guarantees
/// * Only one guard at a time reports that it is held, or several of the [same owner](Self::by). This needs a single
///   Redis server that keeps its data and never evicts keys.
/// * First come, first served, with the [exceptions](#exceptions-to-the-order) below. What counts is when the call
///   reaches Redis. The calls of one task do so in the order in which their futures are first polled. For jobs that are
///   spawned, use [`enqueue`](Self::enqueue).
/// * If a process crashes, its lock is free when the lease ends, and its waiting calls are skipped. Frozen processes in
///   the queue delay the others by 21 seconds in total with default options, or 26 under overload.
/// * You learn when the lock is lost: from the guard, from its release and from an [event](crate::Event).
/// * Each grant has a larger [fencing token](crate::FencingToken) than every grant before it.
/// * You can drop futures and guards at any time. The lock is then released.
///
/// # Not guaranteed
/// **A place ends with its process.** After a deployment or a crash, a job that is submitted again runs behind later ones.
/// To keep the order of jobs through that, store them in Redis: the guide's page *Run ordered jobs* shows how.
///
/// Two holders can work at the same time, and the order can break, if one was cut off during a failover, after Redis has
/// evicted the key, or after the server's clock was changed. Two holders are also possible when a process was paused
/// for longer than its lease. If that could damage data, let your database check the fencing token.
///
/// # Examples
/// Show a job how many are ahead of it:
/// ```no_run
/// use leasehold::{FairLock, LockOptions, Session};
///
/// async fn post_booking(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
///     let options = LockOptions::default().label("booking 17").wait_forever().max_waiters(100);
///     let lock = FairLock::with_options(session, "account:42", options)?;
///
///     let (request, mut position) = lock.with_position();
///     tokio::spawn(async move {
///         while let Some(ahead) = position.next().await {
///             println!("{ahead} jobs ahead of this one");
///         }
///     });
///     let guard = request.acquire().await?;
///     guard.while_held(async { /* post it, with guard.fencing_token() */ }).await?;
///     Ok(())
/// }
/// ```
///
/// # Exceptions to the order
/// * An owner that holds the lock acquires it again at once, because it would wait for itself: see [`by`](Self::by).
/// * A waiter is skipped if its process has no connection, or has been silent for
///   [`waiter_deadline`](crate::SessionBuilder::waiter_deadline). If that process is alive after all, the waiter gets
///   its old place back. With [`wait_for_absent`](Self::wait_for_absent), the others wait for it. No event reports a
///   skipped waiter, or a grant that expired before its session heard of it.
/// * Right after a planned failover or a slot migration, a session that has only just opened may skip waiters that have not
///   found the new master yet. [`wait_for_absent`](Self::wait_for_absent) prevents that.
/// * A waiter misses its turn if it was granted the lock, but its future is not polled for 2 seconds, or its
///   process is frozen or cut off for a whole [`grant_lease`](crate::SessionBuilder::grant_lease).
///   Once it learns of that grant, it goes to the end of the queue, and the session reports
///   [`Event::MissedTurn`](crate::Event::MissedTurn). [`keep_turn`](Self::keep_turn) waits longer, and then fails instead.
/// * The same happens if a grant has too little of its lease left, or can't be renewed to its full lease.
/// * **A [quarantine](crate::SessionBuilder::quarantine) loses the order.** Each waiter whose turn comes during it
///   leaves the queue, and joins again afterwards, in no particular order. With `keep_turn`, it fails instead.
/// * Without a quarantine, an acquire fails if [`wait_replicas`](LockOptions::wait_replicas) is not met.
/// * Calls of one task can overtake each other on their way: if one is sent again, or if a connection that seemed dead or
///   blocked was replaced meanwhile. A call is sent again if it gets no reply, if Redis is loading, busy or failing over,
///   has forgotten its scripts or refuses to run calls together, if a slot has moved, and if a thread that is blocked or
///   gets no CPU time holds up the connection. Awaiting [`enqueue`](Self::enqueue) before the next call avoids all of
///   that.
/// * If Redis loses the queue, its waiters return to their old places. The lock goes to the first call that finds it
///   free, which may be that of a later waiter, unless you use [`wait_for_absent`](Self::wait_for_absent).
/// * Places are times of the server's clock. If it is set back while Redis loses the queue or skips a waiter, the
///   waiters that return may get other places.
/// * A multi-lock joins the queue only when it has the members before this one.
#[derive(Debug, Clone)]
pub struct FairLock {
    request: Request<Held>,
}

impl FairLock {
    /// Returns the fair lock with this name, with default options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is empty or longer than 512 bytes.
    pub fn new(session: &Session, name: impl Into<Name>) -> Result<Self, ConfigError> {
        Self::with_options(session, name, LockOptions::default())
    }

    /// Returns the fair lock with this name and these options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name or an option is not valid.
    pub fn with_options(
        session: &Session,
        name: impl Into<Name>,
        options: LockOptions,
    ) -> Result<Self, ConfigError> {
        let spec = Spec::new(&fair::VERBS, session.prefix(), name.into(), session.fit(options))?;
        Ok(Self { request: Request::new(session, Arc::new(spec)) })
    }

    /// Keeps the order through a reconnection or a restart of Redis that takes up to `absence`. By default, a waiter
    /// whose process has no connection is skipped at once. No round trip.
    ///
    /// When the turn of an absent waiter comes, the lock is kept for it. So a process that crashes delays the queue by
    /// `absence`, plus up to 3 seconds with default settings. If Redis does not notice the crash, the delay can still be
    /// that of a frozen process. The time counts from each waiter's last sign of life, so waiters that disappear
    /// together share it.
    ///
    /// If Redis restarts and has lost data, the first waiter that returns closes the lock for the rest of the time, and
    /// [`holders`](Self::holders) shows "kept for absent waiters". Only a new call that arrives before any waiter has
    /// returned can overtake them.
    ///
    /// The option protects the waiters of this value and its clones, so use it in all processes. A process of a version
    /// without it keeps a turn only for its [`grant_lease`](crate::SessionBuilder::grant_lease). A waiter that returns
    /// after that closes the lock as if Redis had lost data.
    ///
    /// # Errors
    /// [`ConfigError`] if `absence` is longer than a [lease](LockOptions::lease) that you have set. The default lease
    /// grows with it.
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # use leasehold_fair_lock::{ConfigError, FairLock, LockOptions, Session};
    /// # fn jobs(session: &Session) -> Result<FairLock, ConfigError> {
    /// let options = LockOptions::default().max_wait(Duration::from_secs(120));
    /// FairLock::with_options(session, "jobs", options)?.wait_for_absent(Duration::from_secs(10))
    /// # }
    /// ```
    pub fn wait_for_absent(self, absence: Duration) -> Result<Self, ConfigError> {
        Ok(Self { request: self.request.of_fair_lock_waiting_for_absent(absence)? })
    }

    /// Keeps the turn of a waiter that is not being polled, for `up_to` from its grant. Use it if a [`Place`] waits for a
    /// free worker, or if jobs block the runtime. By default, such a waiter goes to the back of the queue after
    /// [2 seconds](crate::SessionBuilder::grant_lease), which is also the minimum here. No round trip.
    ///
    /// The session renews the grant by that much at a time, while the place or future exists. So the option does not
    /// add to the time for which a crashed process delays the queue. A future must have been polled until it has joined
    /// the queue, which [`enqueue`](Self::enqueue) ensures.
    ///
    /// With this option, a waiter never goes to the back. If the time runs out or the grant is lost, it fails with
    /// [`MissedTurn`](AcquireError::MissedTurn). **Later jobs then run without it.**
    ///
    /// # Not guaranteed
    /// * **The turn is not kept through a disconnection.** A waiter whose process has no connection is still skipped
    ///   without an error, and so is one whose session never hears of its grant. To prevent that, also use
    ///   [`wait_for_absent`](Self::wait_for_absent). If the session can't renew a turn that it is already keeping, the
    ///   waiter fails with `MissedTurn`.
    /// * **The waiter doesn't wait out a [quarantine](crate::SessionBuilder::quarantine).** If its turn comes during
    ///   one, it fails with `MissedTurn` at once, even if the lock is free.
    ///
    /// # Errors
    /// [`ConfigError`] if `up_to` is longer than 24 hours.
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # use leasehold_fair_lock::{ConfigError, FairLock, LockOptions, Session};
    /// # fn jobs(session: &Session) -> Result<FairLock, ConfigError> {
    /// let options = LockOptions::default().wait_forever().max_waiters(100);
    /// FairLock::with_options(session, "jobs", options)?.keep_turn(Duration::from_secs(60))
    /// # }
    /// ```
    pub fn keep_turn(self, up_to: Duration) -> Result<Self, ConfigError> {
        Ok(Self { request: self.request.of_fair_lock_keeping_turn(up_to)? })
    }

    /// Acquires the lock, waiting up to [`LockOptions::max_wait`]: 5 seconds by default.
    ///
    /// If the lock is free, this takes one round trip. Otherwise the call joins the queue, and the holder's release
    /// hands the lock over.
    ///
    /// Don't call this while you hold the lock, or you wait for yourself. Use [`by`](Self::by) instead.
    ///
    /// # Errors
    /// * [`TimedOut`](AcquireError::TimedOut): the lock was busy for the whole wait. The error names the holder, and
    ///   says how many were ahead.
    /// * [`Cancelled`](AcquireError::Cancelled): an operator [cancelled](Self::cancel) the wait.
    /// * [`MissedTurn`](AcquireError::MissedTurn): only with [`keep_turn`](Self::keep_turn).
    /// * [`Saturated`](AcquireError::Saturated): too many others are waiting ([`LockOptions::max_waiters`]).
    /// * [`ValidityTooShort`](AcquireError::ValidityTooShort), [`NotReplicated`](AcquireError::NotReplicated): the lock
    ///   was granted too late, or too few replicas acknowledged it. It was released again.
    /// * [`Quarantined`](AcquireError::Quarantined): the wait ended during a [quarantine](crate::SessionBuilder::quarantine).
    /// * [`Closed`](AcquireError::Closed): the session was shut down.
    /// * [`Backend`](AcquireError::Backend): Redis was unreachable for the whole wait, or refused the call.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the place in the queue. A lock that was granted in that moment is released. So
    /// don't create a new future in each turn of a `select!` loop: keep the first one.
    pub fn acquire(
        &self,
    ) -> impl Future<Output = Result<FairLockGuard, AcquireError>> + Send + use<> {
        self.request.acquire()
    }

    /// Acquires the lock, waiting up to `wait`. Otherwise the same as [`acquire`](Self::acquire).
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire).
    pub fn acquire_within(
        &self,
        wait: Duration,
    ) -> impl Future<Output = Result<FairLockGuard, AcquireError>> + Send + use<> {
        self.request.acquire_within(wait)
    }

    /// Acquires the lock if it is free and nobody waits for it. Otherwise returns `None`. One round trip.
    /// **Unlike in tokio, busy is `Ok(None)` and not an error**, so write `if let Some(guard) = ….await?`, never `if let Ok(…)`.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), except those about waiting.
    ///
    /// # Cancel safety
    /// If the lock was granted, dropping the future releases it again.
    pub fn try_acquire(
        &self,
    ) -> impl Future<Output = Result<Option<FairLockGuard>, AcquireError>> + Send + use<> {
        self.request.try_acquire()
    }

    /// Takes a place in the queue now, and returns it. One round trip. [`Place::acquire`] waits for its turn up to
    /// [`LockOptions::max_wait`]: 5 seconds by default, which is too short for most queues of jobs.
    ///
    /// Use it for jobs that are spawned: tasks start in any order, but places are served in the order in which they
    /// were taken. Await [`Place::acquire`] within 2 seconds of its turn, or use [`keep_turn`](Self::keep_turn).
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), except those about waiting.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the place.
    ///
    /// # Examples
    /// ```no_run
    /// use leasehold::{AcquireError, FairLock};
    ///
    /// async fn submit(account: &FairLock, bookings: Vec<String>) -> Result<(), AcquireError> {
    ///     for booking in bookings {
    ///         let place = account.enqueue().await?; // give the lock a `max_wait` that fits the queue
    ///         println!("{booking}: {} ahead", place.position().now().unwrap_or(0));
    ///         tokio::spawn(async move {
    ///             match place.acquire().await {
    ///                 Ok(_guard) => println!("posting {booking}"),
    ///                 Err(error) => eprintln!("{booking} was not posted: {error}"),
    ///             }
    ///         });
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn enqueue(
        &self,
    ) -> impl Future<Output = Result<Place<Held>, AcquireError>> + Send + use<> {
        self.request.enqueue()
    }

    /// Returns a request that acquires the lock, and the [`Position`] of its call in the queue. It needs no further
    /// round trips.
    pub fn with_position(&self) -> (Request<Held>, Position) {
        self.request.with_position()
    }

    /// Returns a request that acquires the lock for `owner`.
    ///
    /// While the owner holds the lock, it acquires it again at once, up to 64 times. Each guard has its own lease, and
    /// the lock is free when all of them are released.
    pub fn by(&self, owner: &Owner) -> Request<Held> {
        self.request.by(owner)
    }

    /// Takes over the lock that `owner` holds, often in another process. One round trip.
    ///
    /// Earlier guards of this owner report [`NotOwner`](crate::LostReason::NotOwner).
    ///
    /// # Errors
    /// * [`Lost`](AdoptError::Lost): the owner does not hold the lock.
    /// * [`Closed`](AdoptError::Closed): the session was shut down.
    /// * [`Backend`](AdoptError::Backend): Redis was unreachable, or refused the call.
    ///
    /// # Cancel safety
    /// If the lock was taken over, dropping the future releases it.
    pub async fn adopt(&self, owner: &Owner) -> Result<FairLockGuard, AdoptError> {
        self.request.by(owner).adopt(|keys, new, _| mutex::adopt(keys, new)).await
    }
}

/// For operators: who holds the lock and who waits for it.
impl FairLock {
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

    /// Removes the waiters that match `which`, and returns those that this call removed. Two round trips for up to 128
    /// waiters.
    ///
    /// Their calls fail with [`Cancelled`](AcquireError::Cancelled). A waiter that got the lock meanwhile keeps it.
    /// `which` sees every waiter that is in Redis's queue throughout the call.
    ///
    /// Redis remembers a lock's last 5,000 cancellations, for a minute. A waiter that has neither received its message nor
    /// checked by then rejoins the queue. So this call works from the back of the queue, and after every 4,000 waiters it
    /// sleeps for half a [`waiter_deadline`](crate::SessionBuilder::waiter_deadline): 5 seconds by default.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call. The waiters may have been removed.
    ///
    /// # Cancel safety
    /// If the future is dropped, the waiters may or may not be removed.
    pub async fn cancel(
        &self,
        which: impl Fn(&Waiter) -> bool,
    ) -> Result<Vec<Waiter>, BackendError> {
        Inspect::of(&self.request).cancel(which, fair::cancel).await
    }
}

/// As a member of a multi-lock. While it waits for its turn, the multi-lock holds the members before it.
impl Lockable for FairLock {
    fn member(&self) -> Member {
        self.request.member()
    }
}
