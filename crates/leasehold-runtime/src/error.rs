//! Errors. Each operation has its own type, so that callers match only the errors that it can return.

mod backend;
mod timeout;

use std::fmt;
use std::time::Duration;

use leasehold_lua::reply::Why;

use crate::config_error::ConfigError;
use crate::escaped::Escaped;
use crate::holder::Holder;
use crate::name::Name;
pub(crate) use backend::Cause;
pub use backend::{BackendError, BackendErrorKind};
use timeout::details;
pub(crate) use timeout::rounded;

/// A session could not be opened.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// An option of the session is not valid, or the address is ambiguous or contradicts itself. Nothing was sent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The address cannot be parsed. It is not repeated here, because it may contain a password. Parse it as a
    /// [`Server`](crate::Server) for an error that names the cause.
    #[error(
        "not the address of a Redis server: use redis://user:password@host:port/db with a percent-encoded password \
         (nodes and sentinels need a host; {}`parse::<Server>()` names other causes)",
        if cfg!(feature = "tokio-rustls-comp") { "" } else { "rediss:// needs the feature tokio-rustls-comp; " }
    )]
    Url,
    /// TLS needs a crypto provider, and this process has none. Turn on one of the features `aws_lc_rs` and `ring` of
    /// rustls, or call its `CryptoProvider::install_default` before the first session.
    #[error("no crypto provider for TLS is installed in this process (rustls: install_default)")]
    NoCryptoProvider,
    /// This was not called from a task of a tokio runtime.
    #[error("no tokio runtime: call this from a task of one")]
    NoRuntime,
    /// The server could not be reached, or refused the connection.
    #[error("cannot connect: {0}")]
    Connect(#[source] BackendError),
    /// The session cannot receive messages: the user may not subscribe or publish.
    #[error("cannot receive messages: {0}")]
    Inbox(#[source] BackendError),
}

/// A lock was not acquired. Nothing stays on the server, or it is being cleaned up.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// The lock was busy for the whole wait, or the other members of a multi-lock have used up the time. Or the wait
    /// ended behind a backlog of calls, while Redis was answering others. A waiter that was queued before an outage
    /// also gets this error.
    #[error(
        "gave up waiting for \"{name}\" after {:?}{}",
        rounded(*.waited), details(*.option, *.position, .holder.as_deref(), *.held_by_this_session)
    )]
    TimedOut {
        /// The lock.
        name: Name,
        /// How long the caller waited.
        waited: Duration,
        /// The option that set this limit, if an option did: `"max_wait"`.
        option: Option<&'static str>,
        /// How many waiters were ahead at the end, or when it joined the queue if the server did not answer in time. `None`
        /// if the server has reported no place.
        position: Option<u64>,
        /// The holder of the lock, if the server answered in time. Of several, it is the oldest in a sample of 16, or
        /// the oldest cool-down if those are the majority. A read-write lock prefers one in this session. It can also
        /// be a semaphore's [pause](Holder::paused). Under overload, it can be a holder as the server has described it
        /// to another waiter of this session, during the wait or just before.
        holder: Option<Box<Holder>>,
        /// How long the lock stays held unless it is renewed, if the server answered in time.
        remaining: Option<Duration>,
        /// `holder` is in this session. Often a function that holds the lock has called another one that acquires it
        /// too: pass it the guard, or the guard's [`Owner`](crate::Owner).
        held_by_this_session: bool,
    },
    /// [`LockOptions::max_waiters`](crate::LockOptions::max_waiters) others are waiting already.
    #[error("the queue for \"{name}\" is full (max_waiters); try again in {:?}", rounded(*.retry_after))]
    Saturated {
        /// The lock.
        name: Name,
        /// When the present hold ends unless it is renewed.
        retry_after: Duration,
    },
    /// More permits were requested than the limit allows, now or since the limit was lowered.
    #[error("\"{name}\" has fewer permits than were requested")]
    NeverFits {
        /// The semaphore.
        name: Name,
    },
    /// The owner has acquired this lock 64 times without releasing it.
    #[error("this owner has acquired \"{name}\" 64 times without releasing it")]
    TooManyEntries {
        /// The lock.
        name: Name,
    },
    /// The lock was granted, but so little of its lease was left that it was released again.
    #[error("\"{name}\" was granted with only {remaining:?} of its lease left, and released again")]
    ValidityTooShort {
        /// The lock.
        name: Name,
        /// The rest of the lease.
        remaining: Duration,
    },
    /// The lock was granted, but too few replicas acknowledged it in time
    /// ([`LockOptions::wait_replicas`](crate::LockOptions::wait_replicas) or a
    /// [`quarantine`](crate::SessionBuilder::quarantine)), so it was released again.
    #[error(
        "\"{name}\" was granted, but only {acknowledged} of {wanted} replicas confirmed it (wait_replicas or quarantine)"
    )]
    NotReplicated {
        /// The lock.
        name: Name,
        /// How many replicas had to acknowledge it.
        wanted: u32,
        /// How many acknowledged it.
        acknowledged: u64,
    },
    /// The lock seems free, but Redis may have forgotten a holder that still relies on it. Only a session with a
    /// [`quarantine`](crate::SessionBuilder::quarantine) reports this. The [preflight](crate::Session::preflight) names
    /// the cause.
    #[error("\"{name}\" was not acquired: {}; {}", BackendErrorKind::Quarantined, after_quarantine(*.retry_after))]
    Quarantined {
        /// The lock.
        name: Name,
        /// When the quarantine ends, unless the server has more trouble.
        retry_after: Duration,
    },
    /// An operator took this waiter out of the queue.
    #[error("an operator cancelled the wait for \"{name}\"")]
    Cancelled {
        /// The lock.
        name: Name,
    },
    /// The session was shut down.
    #[error("\"{name}\" was not acquired: the session is shut down")]
    Closed {
        /// The lock.
        name: Name,
    },
    /// A setting is not valid. Nothing was sent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Redis was unreachable, or refused the call.
    #[error("acquiring \"{name}\" failed: {source}")]
    Backend {
        /// The lock.
        name: Name,
        /// The cause.
        source: BackendError,
    },
    /// A waiter of a fair lock with `keep_turn` was granted the lock, but did not collect it in time, or the grant was lost or
    /// unusable. The waiter has left the queue, so later ones run without it. Acquiring again would put it behind them.
    #[error("missed the turn for \"{name}\" (keep_turn); later waiters may have run already")]
    MissedTurn {
        /// The lock.
        name: Name,
    },
}

/// The advice of an error that a quarantine has caused.
pub(crate) fn after_quarantine(left: Duration) -> String {
    format!(
        "try again in {:?}, or ask the preflight (leasehold doctor) for the cause",
        rounded(left)
    )
}

impl AcquireError {
    /// Whether a later attempt may succeed without a change to the program or the setup: the lock was busy, or Redis is
    /// down, failing over or full. Pause before you retry.
    ///
    /// A [missed turn](Self::MissedTurn) is not retryable, because the job would run behind later ones.
    pub fn is_retryable(&self) -> bool {
        use BackendErrorKind::{NotReplicated, Quarantined};
        match self {
            Self::TimedOut { .. }
            | Self::Saturated { .. }
            | Self::Quarantined { .. }
            | Self::ValidityTooShort { .. }
            | Self::NotReplicated { .. } => true,
            // An acquire reports these two causes as variants of their own.
            Self::Backend { source, .. } => {
                source.is_retryable() && !matches!(source.kind(), NotReplicated | Quarantined)
            }
            Self::NeverFits { .. }
            | Self::TooManyEntries { .. }
            | Self::Cancelled { .. }
            | Self::Closed { .. }
            | Self::Config(_)
            | Self::MissedTurn { .. } => false,
        }
    }

    /// Whether the failure is transient. Narrower than `is_retryable`, which also accepts a busy lock, for example.
    pub(crate) fn is_transient(&self) -> bool {
        if let Self::Backend { source, .. } = self {
            return source.is_transient();
        }
        matches!(self, Self::ValidityTooShort { .. } | Self::Quarantined { .. })
    }

    /// The error for a lock that was granted, but lost before the caller got the guard.
    pub(crate) fn lost(name: Name, reason: LostReason) -> Self {
        if reason == LostReason::Shutdown {
            return Self::Closed { name };
        }
        Self::ValidityTooShort { name, remaining: Duration::ZERO }
    }

    /// A timeout without details about the holder or the queue, for which the server was not asked.
    pub(crate) fn busy(name: Name, waited: Duration) -> Self {
        Self::TimedOut {
            name,
            waited,
            option: None,
            position: None,
            holder: None,
            remaining: None,
            held_by_this_session: false,
        }
    }
}

/// The reason why a lock was lost before it was released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LostReason {
    /// The lease ended, or the key was deleted, evicted, or lost with its server.
    Expired,
    /// Somebody else holds the lock: the hold had ended before, or another process adopted it.
    NotOwner,
    /// The hold lasted as long as [`LockOptions::hold_at_most`](crate::LockOptions::hold_at_most) allows, or 10 minutes without it.
    HoldLimit,
    /// An operator released it by force.
    ForceReleased,
    /// Redis did not answer, or refused the renewals, until the lease had to be considered over. It may still be held there.
    Unreachable,
    /// The session was shut down, or has ended otherwise.
    Shutdown,
}

impl LostReason {
    /// Converts a script's reason why the lock is not held.
    pub(crate) fn of(why: Why) -> Self {
        match why {
            Why::Absent => Self::Expired,
            Why::OtherHolder => Self::NotOwner,
            Why::Forced => Self::ForceReleased,
        }
    }
}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "its lease ended, or redis lost the key",
            Self::NotOwner => "somebody else holds it",
            Self::HoldLimit => "it was held as long as hold_at_most allows",
            Self::ForceReleased => "an operator released it by force",
            Self::Unreachable => {
                "redis was unreachable or refused its renewals until its lease ended"
            }
            Self::Shutdown => "the session was shut down",
        })
    }
}

/// A lock was lost before it was released.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{name}\" was lost: {reason}")]
pub struct Lost {
    /// The lock.
    pub name: Name,
    /// Why.
    pub reason: LostReason,
}

/// A release that did not release a held lock.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lock had been lost before. Treat this as an alarm: somebody else may have worked at the same time.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The release was sent and got no reply. It may have run; otherwise the lock stays held until its lease ends.
    #[error(
        "no reply to the release of \"{name}\" ({source}); it may stay held until its lease ends"
    )]
    Unknown {
        /// The lock.
        name: Name,
        /// The last thing that went wrong.
        source: BackendError,
    },
    /// The release did not reach the server, or was refused. The session retries in the background, and goes on until
    /// the lease ends if the cause is transient.
    #[error("releasing \"{name}\" failed: {source}; it may stay held until its lease ends")]
    Backend {
        /// The lock.
        name: Name,
        /// The cause.
        source: BackendError,
    },
}

/// A lease that was not extended.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ExtendError {
    /// The lock had been lost before. Extending never acquires it again.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The extension was sent and got no reply. It may have run; the guard keeps its earlier deadline.
    #[error("no reply to the extension of \"{name}\": {source}")]
    Unknown {
        /// The lock.
        name: Name,
        /// The last thing that went wrong.
        source: BackendError,
    },
    /// The extension is shorter than 1 ms, or longer than 24 h or than a quarantine allows. Nothing was sent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The extension did not reach the server, or was refused.
    #[error("extending \"{name}\" failed: {source}")]
    Backend {
        /// The lock.
        name: Name,
        /// The cause.
        source: BackendError,
    },
}

/// A lock that was not adopted.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum AdoptError {
    /// This owner does not hold the lock. Adopting never acquires it.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The session was shut down.
    #[error("\"{name}\" was not adopted: the session is shut down")]
    Closed {
        /// The lock.
        name: Name,
    },
    /// Redis could not be asked, or refused the call. If it adopted the lock all the same, the session releases it.
    #[error("adopting \"{name}\" failed: {source}")]
    Backend {
        /// The lock.
        name: Name,
        /// The cause.
        source: BackendError,
    },
}

/// A shutdown that ran out of time, or that came after a [drain](crate::Session::drain) had given up.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the shutdown left {unanswered} locks in use, or without a reply to their release; they end with their leases"
)]
pub struct ShutdownError {
    /// How many releases got no reply, or were never sent because their locks were still in use.
    pub unanswered: usize,
}

/// A [drain](crate::Session::drain) that ran out of time, or that a shutdown has cut short.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the drain ended with work left (guards in use: {guards}, releases without a reply: {unanswered})"
)]
#[non_exhaustive]
pub struct DrainError {
    /// How many guards had not been released or dropped. A multi-lock counts once for each member.
    pub guards: usize,
    /// How many releases got no reply.
    pub unanswered: usize,
}

/// Why a session is not [healthy](crate::Session::health).
#[derive(Clone)]
#[non_exhaustive]
pub struct HealthError {
    /// What is wrong. If several masters are affected, this is about the first one.
    pub cause: BackendError,
    /// The affected masters, each as `host:port` or as the path of a socket. In a cluster, the other masters may still
    /// work. A session that has not connected or finds no master lists its configured addresses, and a closed one none.
    pub servers: Vec<String>,
}

impl fmt::Display for HealthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.cause)?;
        if !self.servers.is_empty() {
            write!(f, " (servers: {})", Escaped(&self.servers.join(", ")))?;
        }
        Ok(())
    }
}

impl std::error::Error for HealthError {}

debug_as_display!(
    HealthError,
    ConnectError,
    AcquireError,
    Lost,
    ReleaseError,
    ExtendError,
    AdoptError,
    ShutdownError,
    DrainError,
    BackendError
);
