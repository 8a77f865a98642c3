//! The guard of a quorum lock.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use leasehold_runtime::engine::Quorum;
use leasehold_runtime::{ExtendError, FencingToken, Lost, LostReason, Name, ReleaseError};

/// A held [`QuorumLock`](crate::QuorumLock). Dropping it releases the lock at all servers.
///
/// Each session reports it as an [event](crate::Event) if its server loses the lock. That alone does not end the guard:
/// it is lost only when no majority is left, and then the other servers release the lock.
#[must_use = "dropping the guard releases the lock"]
pub struct QuorumGuard {
    pub(crate) quorum: Quorum,
}

impl QuorumGuard {
    /// Returns the name of the lock.
    pub fn name(&self) -> &Name {
        self.quorum.name()
    }

    /// Returns whether a majority of the servers still holds the lock. No round trip.
    pub fn is_held(&self) -> bool {
        self.quorum.may_work()
    }

    /// Returns how many servers hold the lock. No round trip.
    pub fn nodes_held(&self) -> usize {
        self.quorum.held()
    }

    /// Returns how long the lock stays held, even if every renewal fails from now on. No round trip.
    pub fn remaining(&self) -> Duration {
        self.quorum.remaining()
    }

    /// Returns the largest fencing token of the servers that granted the lock.
    ///
    /// **This is best effort.** Each server creates tokens from its own clock. If the clocks differ by more than the
    /// time between two grants, the later grant can have the smaller token.
    pub fn fencing_token(&self) -> FencingToken {
        self.quorum.token()
    }

    /// Waits until the lock is lost, or forever if it is released first. The future can outlive the guard.
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + use<> {
        self.quorum.until_lost()
    }

    /// Runs `work` while the lock is held. If it is lost, `work` is dropped at its next await point.
    ///
    /// # Errors
    /// [`Lost`] if the lock was lost before the work ended, even during its last step.
    ///
    /// # Cancel safety
    /// Dropping the future drops `work`. The guard keeps the lock.
    pub async fn while_held<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        tokio::select! {
            biased;
            lost = self.lost() => Err(lost),
            output = work => self.quorum.lost().map_or(Ok(output), Err),
        }
    }

    /// Makes the lock last at least `by` from now. One round trip, to all servers at the same time.
    ///
    /// # Errors
    /// The first [`ExtendError`] of a server, if less than a majority was extended.
    ///
    /// # Cancel safety
    /// If the future is dropped, the lock may or may not be extended.
    pub async fn extend(&self, by: Duration) -> Result<(), ExtendError> {
        self.quorum.extend(by).await
    }

    /// Releases the lock, and returns the result at each server. One round trip, to all servers at the same time.
    ///
    /// # Errors
    /// * [`Lost`](QuorumReleaseError::Lost): the lock had been lost before.
    /// * [`Unknown`](QuorumReleaseError::Unknown): too few servers replied.
    ///
    /// # Cancel safety
    /// Dropping the future still releases the lock.
    pub async fn release(self) -> Result<QuorumReleased, QuorumReleaseError> {
        let (name, lost) = (self.name().clone(), self.quorum.lost());
        let nodes = self.quorum.release().await.into_iter().map(NodeRelease::of).collect();
        QuorumReleased { nodes }.judged(name, lost)
    }
}

impl fmt::Debug for QuorumGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuorumGuard")
            .field("name", self.name())
            .field("held", &self.is_held())
            .field("nodes", &self.nodes_held())
            .finish()
    }
}

/// The result of a release at one server.
#[derive(Debug)]
#[non_exhaustive]
pub enum NodeRelease {
    /// The server held the lock until the release.
    Released,
    /// The server did not hold the lock.
    NotHeld,
    /// The server had lost the lock before.
    Lost(LostReason),
    /// The server did not reply, or refused the call. Its session tries again in the background.
    Unknown(ReleaseError),
}

impl NodeRelease {
    fn of(released: Option<Result<(), ReleaseError>>) -> Self {
        match released {
            None => Self::NotHeld,
            Some(Ok(())) => Self::Released,
            Some(Err(ReleaseError::Lost(lost))) => Self::Lost(lost.reason),
            Some(Err(error)) => Self::Unknown(error),
        }
    }
}

/// A majority of the servers has released the lock.
#[derive(Debug)]
pub struct QuorumReleased {
    nodes: Vec<NodeRelease>,
}

impl QuorumReleased {
    /// Returns the result at each server, in the order of the sessions.
    pub fn nodes(&self) -> &[NodeRelease] {
        &self.nodes
    }

    /// Returns how many servers held the lock until the release.
    pub fn released(&self) -> usize {
        self.count(|node| matches!(node, NodeRelease::Released))
    }

    fn count(&self, like: impl Fn(&NodeRelease) -> bool) -> usize {
        self.nodes.iter().filter(|node| like(node)).count()
    }

    /// I7: released if a majority says so, lost if a majority cannot have held it, and unknown otherwise.
    fn judged(self, name: Name, lost: Option<Lost>) -> Result<Self, QuorumReleaseError> {
        let (released, majority) = (self.released(), self.nodes.len() / 2 + 1);
        let unknown = self.count(|node| matches!(node, NodeRelease::Unknown(_)));
        if lost.is_none() && released >= majority {
            return Ok(self);
        }
        if lost.is_none() && released + unknown >= majority {
            return Err(QuorumReleaseError::Unknown { name, released, nodes: self.nodes });
        }
        let lost = lost.unwrap_or_else(|| {
            let lost = |node: &NodeRelease| match node {
                NodeRelease::Lost(reason) => Some(*reason),
                NodeRelease::Released | NodeRelease::NotHeld | NodeRelease::Unknown(_) => None,
            };
            let reason = self.nodes.iter().find_map(lost).unwrap_or(LostReason::Expired);
            Lost { name, reason }
        });
        Err(QuorumReleaseError::Lost { lost, nodes: self.nodes })
    }
}

/// No majority of the servers has replied that it released the lock.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum QuorumReleaseError {
    /// The lock had been lost before. Treat this as an alarm: somebody else may have worked at the same time.
    #[error("{lost}")]
    Lost {
        /// Which lock, and why.
        lost: Lost,
        /// The result at each server, in the order of the sessions.
        nodes: Vec<NodeRelease>,
    },
    /// Too few servers replied to know whether the lock was held until now. It is free when its lease ends.
    #[error("only {released} of {} servers confirmed the release of \"{name}\"", .nodes.len())]
    Unknown {
        /// The lock.
        name: Name,
        /// How many servers replied that they released it.
        released: usize,
        /// The result at each server, in the order of the sessions.
        nodes: Vec<NodeRelease>,
    },
}

leasehold_runtime::debug_as_display!(QuorumReleaseError);
