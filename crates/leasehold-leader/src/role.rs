//! Roles: one process leads.

use std::error::Error;
use std::time::Duration;

use leasehold_runtime::{
    BackendError, ConfigError, FencingToken, Holder, LockOptions, Name, Session, engine,
};

use crate::candidate::{Candidate, Closed};

/// How often [`Role::leader_other_than`] asks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A role that one process has at a time, its leader. The others wait to take over.
///
/// A role is a [`Mutex`](leasehold_mutex::Mutex) of the same name. So the operators' tools show its leader and the
/// processes that wait, and can depose the leader.
///
/// # Guarantees
/// * If the leader's work ends, its session is shut down, or its future is dropped, the next process leads at once, but
///   only after the work has been dropped. If that takes longer than the shutdown may, the role ends with its lease.
/// * If the leader dies, the next process leads when the lease has ended: after 30 seconds, unless you set
///   [`LockOptions::lease`]. If the next standbys have died too, that can take up to a second longer.
/// * If the leader cannot renew its lease in time, its work is dropped before the next process leads.
/// * A process never stops waiting for the role because of an error of Redis.
///
/// # Not guaranteed
/// A future can only be dropped at an await point. A leader that was frozen, or blocks its thread, may still write
/// when the next one leads, and so may tasks that it has spawned. If that could damage data, let your database check
/// the [fencing token](Term::fencing_token).
///
/// # Examples
/// ```no_run
/// # async fn send_invoices(_token: leasehold_leader::FencingToken) {}
/// # async fn terminated() {}
/// use leasehold::{Role, Session};
///
/// # async fn main_() -> Result<(), Box<dyn std::error::Error>> {
/// Session::run("redis://127.0.0.1/", async |session| {
///     let role = Role::new(&session, "billing")?.on_error(|error| eprintln!("billing: {error}"));
///     tokio::select! {
///         ended = role.run(async |term| send_invoices(term.fencing_token()).await) => ended?,
///         () = terminated() => {} // SIGTERM or Ctrl-C drops the work; then the next process leads
///     }
///     Ok(())
/// })
/// .await
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Role {
    candidate: Candidate,
}

impl Role {
    /// The role with this name, with default options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is empty or longer than 512 bytes.
    pub fn new(session: &Session, name: impl Into<Name>) -> Result<Self, ConfigError> {
        Self::with_options(session, name, LockOptions::default())
    }

    /// The role with this name and these options. No round trip.
    ///
    /// A process waits, and leads, without a limit. So [`max_wait`](LockOptions::max_wait) doesn't apply, and
    /// [`hold_at_most`](LockOptions::hold_at_most) is refused.
    ///
    /// # Errors
    /// [`ConfigError`] if the name or an option is not valid.
    pub fn with_options(
        session: &Session,
        name: impl Into<Name>,
        options: LockOptions,
    ) -> Result<Self, ConfigError> {
        options.check_without_limit("left out for a role, which lasts until its work returns")?;
        Ok(Self { candidate: Candidate::new(session, name.into(), options.hold_forever())? })
    }

    /// Calls `report` with every error after which [`run`](Self::run) tries again, for example because the Redis user
    /// lacks a permission. If neither a callback nor a log takes these errors, they go to standard error.
    ///
    /// An outage or a lost role is no such error. The session's `on_event` reports those.
    #[must_use]
    pub fn on_error(self, report: impl Fn(&(dyn Error + 'static)) + Send + Sync + 'static) -> Self {
        Self { candidate: self.candidate.on_error(report) }
    }

    /// Waits until this process leads, runs `work`, and returns what the work returns.
    ///
    /// If the role is lost meanwhile, the work is dropped at its next await point. Then this process waits for the role
    /// again, and calls `work` again when it leads.
    ///
    /// When the work returns, the next process leads. So work that should go on after an error has to handle it, or you
    /// call `run` again.
    ///
    /// # Errors
    /// [`Closed`] if the session was drained or shut down. Either drops the work at once.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and gives up the role or the place in the queue.
    pub async fn run<T, F: Future<Output = T>>(
        &self,
        mut work: impl FnMut(Term) -> F,
    ) -> Result<T, Closed> {
        loop {
            let guard = self.candidate.acquire().await?;
            let term = Term { token: guard.fencing_token() };
            let done = tokio::select! {
                biased;
                closed = self.candidate.closed() => return Err(closed),
                _ = guard.lost() => None,
                done = work(term) => Some(done),
            };
            drop(guard.release().await); // If this fails, the role is free when its lease ends.
            if let Some(done) = done {
                return Ok(done);
            }
        }
    }

    /// The current leader; `None` if nobody leads. One round trip.
    ///
    /// Set [`LockOptions::label`] to recognise the process.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn leader(&self) -> Result<Option<Holder>, BackendError> {
        let holders = self.candidate.mutex.holders().await?;
        Ok(holders.into_iter().find(|holder| !holder.cooling))
    }

    /// Waits until `last` is no longer the leader, and returns the new one; `None` if nobody leads. It asks once a
    /// second.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use leasehold_leader::{BackendError, Holder, Role};
    /// # use tokio::time::sleep;
    /// # fn show(_leader: Option<&Holder>) {}
    /// async fn watch(role: &Role) -> Result<(), BackendError> {
    ///     let mut leader = None;
    ///     loop {
    ///         match role.leader_other_than(leader.as_ref()).await {
    ///             Ok(next) => {
    ///                 show(next.as_ref());
    ///                 leader = next;
    ///             }
    ///             Err(error) if error.is_retryable() => sleep(Duration::from_secs(1)).await,
    ///             Err(error) => return Err(error),
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer, or if the session was shut down.
    ///
    /// # Cancel safety
    /// Dropping the future ends the wait.
    pub async fn leader_other_than(
        &self,
        last: Option<&Holder>,
    ) -> Result<Option<Holder>, BackendError> {
        let process = |holder: &Holder| (holder.label.clone(), holder.host.clone(), holder.pid);
        loop {
            let leader = self.leader().await?;
            if leader.as_ref().map(process) != last.map(process) {
                return Ok(leader);
            }
            engine::pause(&self.candidate.session, POLL_INTERVAL).await?;
        }
    }
}

/// The time in which a process leads.
#[derive(Debug, Clone)]
pub struct Term {
    token: FencingToken,
}

impl Term {
    /// A number larger than that of every earlier term. Store it with your data, and let the database reject smaller
    /// ones: see [`FencingToken`].
    pub fn fencing_token(&self) -> FencingToken {
        self.token
    }
}
