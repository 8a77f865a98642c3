//! The guard of a multi-lock.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use leasehold_runtime::engine::Bundle;
use leasehold_runtime::{ExtendError, FencingToken, Lost, Name, ReleaseError};

/// A held [`MultiLock`](crate::MultiLock). Dropping it releases all members.
///
/// If one member is lost, the guard reports that, and keeps the others until you drop it.
#[must_use = "dropping the guard releases all members"]
pub struct MultiGuard {
    pub(crate) bundle: Bundle,
}

impl MultiGuard {
    /// Returns the names of the members.
    pub fn names(&self) -> impl Iterator<Item = &Name> {
        self.bundle.names()
    }

    /// Returns whether all members are still held. No round trip.
    pub fn is_held(&self) -> bool {
        self.bundle.may_work()
    }

    /// Returns how long all members stay held, even if every renewal fails from now on. No round trip.
    pub fn remaining(&self) -> Duration {
        self.bundle.remaining()
    }

    /// Returns the fencing token of each member that is held exclusively. Readers and permits have none.
    pub fn tokens(&self) -> impl Iterator<Item = (&Name, FencingToken)> {
        self.bundle.tokens()
    }

    /// Returns the fencing token of the member with this name, if it has one.
    pub fn fencing_token(&self, name: &Name) -> Option<FencingToken> {
        self.tokens().find(|(of, _)| *of == name).map(|(_, token)| token)
    }

    /// Waits until a member is lost, or forever if all are released first. The future can outlive the guard.
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + use<> {
        self.bundle.lost()
    }

    /// Runs `work` while all members are held. If one is lost, `work` is dropped at its next await point.
    ///
    /// # Errors
    /// [`Lost`] if a member was lost before the work ended, even during its last step.
    ///
    /// # Cancel safety
    /// Dropping the future drops `work`. The guard keeps the members.
    pub async fn while_held<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        tokio::select! {
            biased;
            lost = self.lost() => Err(lost),
            output = work => self.bundle.lost_member().map_or(Ok(output), Err),
        }
    }

    /// Makes all members last at least `by` from now. One round trip for each, at the same time.
    ///
    /// # Errors
    /// The first [`ExtendError`] of a member. The others are extended all the same.
    ///
    /// # Cancel safety
    /// If the future is dropped, the members may or may not be extended.
    pub async fn extend(&self, by: Duration) -> Result<(), ExtendError> {
        self.bundle.extend(by).await
    }

    /// Releases all members. One round trip for each, at the same time.
    ///
    /// # Errors
    /// [`MultiReleaseError`] if a member had been lost, or its release failed. It contains the result for each member.
    ///
    /// # Cancel safety
    /// Dropping the future still releases all members.
    pub async fn release(self) -> Result<(), MultiReleaseError> {
        let members = self.bundle.release().await;
        if members.iter().all(|(_, released)| released.is_ok()) {
            return Ok(());
        }
        Err(MultiReleaseError { members })
    }
}

impl fmt::Debug for MultiGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MultiGuard")
            .field("members", &self.bundle)
            .field("held", &self.is_held())
            .finish()
    }
}

/// Some members of a multi-lock were not released, or had been lost.
#[derive(thiserror::Error)]
#[error("{} of {} members were not released: {}", self.failed().count(), self.members.len(), self.details())]
pub struct MultiReleaseError {
    /// The result for each member.
    pub members: Vec<(Name, Result<(), ReleaseError>)>,
}

impl MultiReleaseError {
    /// Returns the members whose release failed, each with its error.
    pub fn failed(&self) -> impl Iterator<Item = (&Name, &ReleaseError)> {
        self.members.iter().filter_map(|(name, released)| Some((name, released.as_ref().err()?)))
    }

    fn details(&self) -> String {
        let errors: Vec<_> = self.failed().map(|(_, error)| error.to_string()).collect();
        errors.join("; ")
    }
}

leasehold_runtime::debug_as_display!(MultiReleaseError);
