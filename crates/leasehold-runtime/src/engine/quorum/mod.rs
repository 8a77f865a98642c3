//! One lock at several independent servers, held while a majority of them holds it, as in Redlock.
//!
//! An acquire tries all servers at once, and releases its grants unless they are a majority (`nodes`). No queue spans
//! the servers, so a waiting acquire retries with backoff. Any two majorities share a server, which makes the lock
//! exclusive as long as the holder keeps a majority without a gap (`majority`).

mod majority;
mod nodes;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::clock::{Backoff, now, sleep_until};
use crate::error::{AcquireError, BackendError, ExtendError, Lost, ReleaseError};
use crate::name::Name;
use crate::ops;
use crate::token::FencingToken;

use majority::Majority;
pub use nodes::Nodes;

/// A lock that a majority of its servers holds. Dropping it releases it at all of them.
///
/// The session of each server renews its own hold. A server that has lost its hold is asked again as long as a majority
/// remains. If there is none any more, the lock is lost for good, and the other servers release it.
pub struct Quorum(Arc<Majority>);

impl Quorum {
    /// Acquires the lock if a majority of the servers grants it at once; `None` if too many of them are busy. One round
    /// trip, to all servers at the same time.
    ///
    /// # Errors
    /// * [`Config`](AcquireError::Config): two sessions lead to the same server.
    /// * [`ValidityTooShort`](AcquireError::ValidityTooShort): less than a tenth of the lease was left when a majority
    ///   had granted it.
    /// * [`Closed`](AcquireError::Closed), [`Backend`](AcquireError::Backend): too many servers were unreachable, or
    ///   replied with an error.
    ///
    /// # Cancel safety
    /// Dropping the future releases what was granted.
    pub async fn try_acquire(nodes: &Nodes) -> Result<Option<Self>, AcquireError> {
        let Some(holds) = nodes.ask_all().await? else { return Ok(None) };
        let quorum = Self(Majority::begin(nodes.clone(), holds));
        quorum.0.states().iter().try_for_each(|(_, state)| state.check_not_revoked())?;
        Ok(Some(quorum))
    }

    /// Tries up to `retries` more times, with growing pauses. The last attempt begins when `wait` is over.
    ///
    /// # Errors
    /// As [`try_acquire`](Self::try_acquire), and [`TimedOut`](AcquireError::TimedOut) if the lock was busy at the last
    /// attempt.
    ///
    /// # Cancel safety
    /// As [`try_acquire`](Self::try_acquire).
    pub async fn acquire(
        nodes: &Nodes,
        wait: Duration,
        mut retries: u32,
    ) -> Result<Self, AcquireError> {
        let began = now();
        let until = now().plus(wait);
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        loop {
            let refused = match Self::try_acquire(nodes).await {
                Ok(Some(quorum)) => return Ok(quorum),
                Ok(None) => AcquireError::busy(nodes.name().clone(), now().since(began)),
                Err(error) if error.is_transient() => error,
                Err(error) => return Err(error),
            };
            if retries == 0 || until.passed() {
                return Err(refused);
            }
            retries -= 1;
            tokio::select! {
                biased;
                () = nodes.closed() => return Err(AcquireError::Closed { name: nodes.name().clone() }),
                () = sleep_until(until.min(now().plus(backoff.next_delay()))) => {}
            }
        }
    }

    /// The name of the lock.
    pub fn name(&self) -> &Name {
        self.0.nodes.name()
    }

    /// The reason why the majority is lost, if it is. No round trip.
    pub fn lost(&self) -> Option<Lost> {
        self.0.lost().map(|reason| Lost { name: self.name().clone(), reason })
    }

    /// Whether the majority is neither lost nor told to stop. No round trip.
    pub fn may_work(&self) -> bool {
        self.0.must_stop().is_none()
    }

    /// How many servers hold it. No round trip.
    pub fn held(&self) -> usize {
        self.0.held()
    }

    /// How long a majority holds it without another renewal.
    pub fn remaining(&self) -> Duration {
        if self.0.lost().is_some() { Duration::ZERO } else { self.0.until().left() }
    }

    /// The largest token of the majority.
    pub fn token(&self) -> FencingToken {
        self.0.token
    }

    /// Resolves when the majority is gone; never if the lock is released first.
    pub fn until_lost(&self) -> impl Future<Output = Lost> + Send + use<> {
        let lost = self.0.until_lost();
        let name = self.name().clone();
        async move { Lost { name, reason: lost.await } }
    }

    /// Extends the lock at every server that holds it. A majority suffices.
    ///
    /// # Errors
    /// The first [`ExtendError`], if less than a majority was extended.
    pub async fn extend(&self, by: Duration) -> Result<(), ExtendError> {
        let nodes = &self.0.nodes;
        let states = self.0.states();
        let extended = join_all(states.iter().map(|(session, state)| async move {
            let extending = ops::extend(session, state, by);
            let extended = tokio::time::timeout(nodes.timeout(), extending).await;
            extended.unwrap_or_else(|_| {
                let name = nodes.name().clone();
                Err(ExtendError::Unknown { name, source: BackendError::timed_out() })
            })
        }))
        .await;
        let done = extended.iter().filter(|one| one.is_ok()).count();
        match extended.into_iter().find_map(Result::err) {
            Some(error) if done < nodes.majority() => Err(error),
            Some(_) | None => Ok(()),
        }
    }

    /// Releases the lock at all servers at once. Returns the result for each server, and `None` for those that had no
    /// hold.
    pub async fn release(self) -> Vec<Option<Result<(), ReleaseError>>> {
        let nodes = &self.0.nodes;
        let releasing = self.0.take().into_iter().map(|hold| async move {
            let released = tokio::time::timeout(nodes.timeout(), ops::release(hold?)).await;
            Some(released.unwrap_or_else(|_| {
                let name = nodes.name().clone();
                Err(ReleaseError::Unknown { name, source: BackendError::timed_out() })
            }))
        });
        join_all(releasing).await
    }
}

impl Drop for Quorum {
    fn drop(&mut self) {
        if self.0.nodes.sessions().any(|session| session.core.opener.is_forked_child()) {
            return std::mem::forget(self.0.clone());
        }
        // Release explicitly, because a task that is reacquiring a hold may keep the `Arc` alive.
        drop(self.0.take());
    }
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quorum")
            .field("name", self.name())
            .field("held", &self.held())
            .finish_non_exhaustive()
    }
}
