//! Acquires the lock or the permits under which the user's command runs.
//!
//! `lock` and `semaphore` fail at the first error. A *standby*, which is a `lead` process that is waiting to become the
//! leader, retries instead.

use std::cell::Cell;
use std::io::{IsTerminal, stderr};
use std::pin::pin;
use std::time::Duration;

use clap::ValueEnum;
use futures_util::FutureExt;
use futures_util::future::Fuse;
use leasehold::{
    AcquireError, Any, BackendError, ConfigError, FairLock, Guard, LockOptions, Mutex, Name, Owner,
    RwLock, Semaphore, Session,
};
use leasehold_runtime::engine::{Inspect, Lockable, Member};

use super::nesting::warn_of_deadlock;
use crate::failure::{Failure, is_permanent};
use crate::messages::say;
use crate::times::{millis, short};

/// The delay before a standby retries a failed acquire.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum LockKind {
    Mutex,
    Fair,
    Read,
    Write,
}

/// The kind of lock, or the permits, to acquire.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    Lock(LockKind),
    Permits { limit: u32, permits: u32 },
}

impl Wanted {
    fn permits(self) -> u32 {
        match self {
            Self::Lock(_) => 1,
            Self::Permits { permits, .. } => permits,
        }
    }
}

/// Acquires the lock or the permits that a command needs.
pub(super) struct Acquirer {
    session: Session,
    name: Name,
    wanted: Wanted,
    options: LockOptions,
    ttl: Duration,
    /// This process has queued for the lock or held it before, which proves that its configuration works.
    was_accepted: Cell<bool>,
}

impl Acquirer {
    pub(super) fn new(
        session: &Session,
        name: Name,
        wanted: Wanted,
        options: LockOptions,
        ttl: Duration,
    ) -> Self {
        let session = session.clone();
        let options = options.wait_forever();
        Self { session, name, wanted, options, ttl, was_accepted: Cell::new(false) }
    }

    pub(super) fn is_exclusive(&self) -> bool {
        matches!(self.wanted, Wanted::Lock(kind) if !matches!(kind, LockKind::Read))
    }

    /// Acquires the lock with its full lease, waiting up to `wait`, or forever.
    pub(super) async fn within(&self, wait: Option<Duration>) -> Result<Guard<Any>, Failure> {
        let acquired = self.acquire(wait).await;
        // An attempt that doesn't queue learns nothing about the cause.
        if let Err(AcquireError::TimedOut { waited: Duration::ZERO, .. }) = acquired
            && let Ok(Some(pause)) = self.describe_pause(&Inspect::of(self.lock()?.request())).await
        {
            return Err(Failure::busy(format!("\"{}\" is busy: {pause}", self.name)));
        }
        self.extend_to_ttl(acquired?).await
    }

    /// Acquires the lock with its full lease, waiting forever and retrying after errors.
    /// Fails only for wrong arguments, or for a permanent error if the configuration has never worked.
    pub(super) async fn as_standby(&self) -> Result<Guard<Any>, Failure> {
        let mut last_message = String::new();
        loop {
            let failure = match self.acquire(None).await {
                Ok(guard) => match self.extend_to_ttl(guard).await {
                    Ok(guard) => return Ok(guard),
                    Err(failure) => failure,
                },
                Err(error) if is_bad_setup(&error) && !self.was_accepted.get() => {
                    return Err(error.into());
                }
                Err(error) => error.into(),
            };
            if failure.is_usage() {
                return Err(failure);
            }
            if std::mem::replace(&mut last_message, failure.to_string()) != last_message {
                say(format!("{failure}; still waiting"));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Extends the lease to `ttl`. A lock that the previous holder handed over starts with only a short lease. One
    /// that was free needs no further round trip.
    async fn extend_to_ttl(&self, guard: Guard<Any>) -> Result<Guard<Any>, Failure> {
        self.was_accepted.set(true);
        if guard.remaining() < self.ttl - self.ttl / 20 {
            guard.extend(self.ttl).await?;
        }
        Ok(guard)
    }

    /// A type-erased handle to the wanted lock.
    fn lock(&self) -> Result<Member, ConfigError> {
        let session = &self.session;
        let name = self.name.clone();
        let options = self.options.clone();
        Ok(match self.wanted {
            Wanted::Lock(kind) => match kind {
                LockKind::Mutex => {
                    Mutex::with_options(session, name, options)?.by(&Owner::new()).member()
                }
                LockKind::Fair => {
                    FairLock::with_options(session, name, options)?.by(&Owner::new()).member()
                }
                LockKind::Read => RwLock::with_options(session, name, options)?.read().member(),
                LockKind::Write => RwLock::with_options(session, name, options)?.write().member(),
            },
            Wanted::Permits { limit, permits } => {
                Semaphore::with_options(session, name, limit, options)?.many(permits)?.member()
            }
        })
    }

    /// Warns if the semaphore is paused, or if a `leasehold` process that started this one holds the lock.
    async fn warn_of_long_wait(
        &self,
        lock: &Inspect,
        wait: Option<Duration>,
        ahead: u64,
    ) -> Result<(), BackendError> {
        // A timeout names the pause by itself. An earlier warning would make cron send a mail even with `-E 0`.
        if (wait.is_none() || stderr().is_terminal())
            && let Some(pause) = self.describe_pause(lock).await?
        {
            say(format!("\"{}\" is {pause}", self.name));
        }
        warn_of_deadlock(lock, &self.name, self.wanted.permits(), ahead).await
    }

    /// `None` unless the lock is a paused semaphore.
    async fn describe_pause(&self, lock: &Inspect) -> Result<Option<String>, BackendError> {
        let Wanted::Permits { .. } = self.wanted else { return Ok(None) };
        let (_, left) = lock.usage().await?;
        Ok(left.map(|left| format!("paused for another {}", short(millis(left)))))
    }

    /// Acquires the lock. Once queued, warns of a pause or a deadlock, and prints the position in the queue if standard
    /// error is a terminal.
    async fn acquire(&self, wait: Option<Duration>) -> Result<Guard<Any>, AcquireError> {
        let (request, mut position) = self.lock()?.request().with_position();
        let mut acquiring = pin!(async {
            match wait {
                Some(wait) => request.acquire_within(wait).await,
                None => request.acquire().await,
            }
        });
        let inspect = Inspect::of(&request);
        let mut warning = Box::pin(Fuse::terminated());
        let mut is_queued = false;
        loop {
            tokio::select! {
                guard = &mut acquiring => return guard,
                _ = &mut warning => {} // The acquire itself reports Redis errors.
                Some(ahead) = position.next() => {
                    if !is_queued {
                        warning.set(self.warn_of_long_wait(&inspect, wait, ahead).fuse());
                    }
                    is_queued = true;
                    self.was_accepted.set(true);
                    if stderr().is_terminal() {
                        say(format!("waiting for the holder; {ahead} ahead in the queue"));
                    }
                }
            }
        }
    }
}

/// Whether an error persists until an operator changes a Redis user, a key, an address or a flag.
fn is_bad_setup(error: &AcquireError) -> bool {
    let AcquireError::Backend { source, .. } = error else {
        return matches!(error, AcquireError::ValidityTooShort { .. });
    };
    is_permanent(source)
}
