//! The error of a call that Redis did not answer, or refused.

use std::borrow::Cow;
use std::error::Error;
use std::fmt;
use std::sync::Arc;

use crate::escaped::Escaped;

/// The kind of a [`BackendError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BackendErrorKind {
    /// No connection, or no reply in time.
    Unreachable,
    /// The server does not accept this user or password, or the provider of credentials gave none.
    Auth,
    /// The TLS handshake failed: a certificate is not trusted, or the two sides have no TLS version in common.
    Tls,
    /// The user lacks a permission; the message names it.
    NoPermission,
    /// A key of ours contains something else. An acquire leaves that data unchanged.
    WrongType,
    /// The server is a replica.
    ReadOnly,
    /// The server has reached its `maxmemory`. One that evicts keys there counts as full at 95 %, and for a lease after an
    /// eviction.
    OutOfMemory,
    /// The keys of one call belong to different cluster slots.
    CrossSlot,
    /// The server, or a proxy in front of it, lacks a feature that is needed.
    Unsupported,
    /// This was not called from a task of a tokio runtime. Nothing was sent.
    NoRuntime,
    /// Any other error of the server.
    Server,
    /// The session was shut down during the wait, or this process has inherited it in a fork.
    Closed,
    /// An adoption or an upgrade was refused during a [`quarantine`](crate::SessionBuilder::quarantine). Nothing has
    /// changed, but a detached hold may expire before the quarantine ends.
    Quarantined,
    /// The session's thread could not be started, usually because the process has run out of file descriptors or threads.
    /// Share one session instead of opening many.
    NoThread,
    /// Too few replicas have acknowledged a call of a job queue. The master has run the call.
    NotReplicated,
    /// The master has just restarted or taken over, and grants nothing until holders have reclaimed their locks. That
    /// usually takes 3 s; see [`accept_data_loss`](crate::SessionBuilder::accept_data_loss).
    Grace,
    /// The server could lose a job, so the push was not sent. The message names the setting to change; see also
    /// [`accept_data_loss`](crate::SessionBuilder::accept_data_loss).
    NotDurable,
    /// Connections to one address reach different masters, so the session grants nothing there until that has ended.
    SeveralMasters,
    /// Redis answers, but gets more calls than it can run. The call leaves nothing behind.
    Overloaded,
}

impl fmt::Display for BackendErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unreachable => "redis is unreachable",
            Self::Auth => "redis does not accept this user or password",
            Self::Tls => "the TLS handshake with redis failed",
            Self::NoPermission => "the redis user lacks a right",
            Self::WrongType => "a key contains a value of another type",
            Self::ReadOnly => "redis is a replica",
            Self::OutOfMemory => "redis is out of memory",
            Self::CrossSlot => "the keys belong to different cluster slots",
            Self::Unsupported => "redis lacks a feature that is needed",
            Self::NoRuntime => "no tokio runtime: call this from a task of one",
            Self::NoThread => "this process cannot run the session's thread",
            Self::NotReplicated => "too few replicas have answered",
            Self::SeveralMasters => {
                "the address leads to more than one master, so a lock can have two holders"
            }
            Self::Overloaded => "redis is overloaded",
            Self::NotDurable => "redis could lose the job",
            Self::Server => "redis replied with an error",
            Self::Grace => "redis has a new master, which waits for the holders of its locks",
            Self::Closed => "the session is shut down",
            Self::Quarantined => "redis is in quarantine, because it may have forgotten a holder",
        })
    }
}

/// Why a call has failed, where the runtime has to know more than the [`BackendErrorKind`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The server has replied with an error. The script has not run, unless it hit the error halfway.
    Refusal,
    /// A refusal of the `SELECT` that a new connection begins with.
    Select,
    /// A refusal with a `MOVED` that the session cannot follow.
    Misdirected,
    /// The connection leads to a former incarnation of the master.
    Outdated,
    /// No connection or no reply came in time.
    Timeout,
    /// The call was cut short, because its connection had been idle and seems dead.
    Stale,
    /// The call may be stuck behind a blocked thread, and needs another connection.
    Stalled,
    /// The server's memory has no room now, but may have soon.
    Exhausted,
    /// The server evicts keys, so the session has refused the call.
    Evicts,
    /// The master has more replicas than were declared for the quarantine. That ends when it notices that a replica's
    /// connection is dead, or when a replica is detached.
    Crowded,
    /// The server speaks only RESP2.
    NoResp3,
    /// The server works, but sends the session no messages.
    Mute,
    Other,
}

/// Redis could not be reached, or refused the call.
///
/// The error contains neither a password nor the id of an acquisition.
#[derive(Clone)]
pub struct BackendError {
    kind: BackendErrorKind,
    pub(crate) cause: Cause,
    detail: Cow<'static, str>,
    source: Option<Arc<dyn Error + Send + Sync>>,
}

impl BackendError {
    pub(crate) fn new(kind: BackendErrorKind, detail: impl Into<String>) -> Self {
        Self { kind, cause: Cause::Other, detail: Cow::Owned(detail.into()), source: None }
    }

    pub(crate) fn reworded(&self, detail: String) -> Self {
        Self { cause: self.cause, ..Self::new(self.kind, detail) }
    }

    pub(crate) fn with_source(mut self, source: impl Error + Send + Sync + 'static) -> Self {
        self.source = Some(Arc::new(source));
        self
    }

    pub(crate) fn timed_out() -> Self {
        let detail = Cow::Borrowed("no reply in time");
        Self { kind: BackendErrorKind::Unreachable, cause: Cause::Timeout, detail, source: None }
    }

    /// A reply that its script never gives.
    #[doc(hidden)]
    pub fn unexpected(what: &'static str) -> Self {
        Self::new(BackendErrorKind::Unsupported, what)
    }

    /// The kind of problem.
    pub fn kind(&self) -> BackendErrorKind {
        self.kind
    }

    /// Whether the cause can pass without a change to the program or the setup: Redis is down, failing over, full,
    /// overloaded, in quarantine or short of replicas. A wrong password or a missing permission is not retryable.
    ///
    /// This doesn't say whether the call is safe to repeat, because it may have run. Pause before you retry.
    pub fn is_retryable(&self) -> bool {
        use BackendErrorKind::{
            Grace, NotReplicated, OutOfMemory, Overloaded, Quarantined, ReadOnly, Server,
            SeveralMasters, Unreachable,
        };
        matches!(
            self.kind,
            Unreachable
                | ReadOnly
                | OutOfMemory
                | Server
                | NotReplicated
                | Quarantined
                | Grace
                | SeveralMasters
                | Overloaded
        )
    }

    /// The text after the kind. An error of the server begins with its code.
    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }
}

impl fmt::Display for BackendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.kind)?;
        if !self.detail.is_empty() {
            write!(f, ": {}", Escaped(&self.detail))?;
        }
        Ok(())
    }
}

impl Error for BackendError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.source.as_deref().map(|source| source as _)
    }
}

#[doc(hidden)]
impl From<leasehold_lua::DecodeError> for BackendError {
    fn from(error: leasehold_lua::DecodeError) -> Self {
        Self::new(BackendErrorKind::Unsupported, "its reply has an unknown layout")
            .with_source(error)
    }
}
