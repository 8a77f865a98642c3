//! The held locks behind a multi-lock's guard.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_all};

use crate::clock::Moment;
use crate::error::{AcquireError, ExtendError, Lost, ReleaseError};
use crate::guard::LostFuture;
use crate::name::Name;
use crate::ops::{self, Hold};
use crate::state::HoldState;
use crate::token::FencingToken;

/// Several holds in one guard. If one is lost, the others stay until the bundle is dropped, because its work may go on (I20).
pub struct Bundle {
    holds: Vec<Hold>,
}

impl Bundle {
    pub(crate) fn new(holds: Vec<Hold>) -> Result<Self, AcquireError> {
        let holds: Vec<_> = holds.into_iter().map(Hold::hand_out).collect();
        holds.iter().try_for_each(|hold| hold.state.check_not_revoked())?;
        Ok(Self { holds })
    }

    fn states(&self) -> impl Iterator<Item = &Arc<HoldState>> {
        self.holds.iter().map(|hold| &hold.state)
    }

    /// The names of the members, in their order.
    pub fn names(&self) -> impl Iterator<Item = &Name> {
        self.states().map(|state| state.plan.name())
    }

    /// The fencing tokens of the members that are held exclusively.
    pub fn tokens(&self) -> impl Iterator<Item = (&Name, FencingToken)> {
        let exclusive = self.states().filter(|state| state.is_exclusive());
        exclusive.map(|state| (state.plan.name(), state.token))
    }

    /// The first member that is lost, if one is. No round trip.
    pub fn lost_member(&self) -> Option<Lost> {
        self.states().find_map(|state| Some(state.loss(state.lost()?)))
    }

    /// Whether no member is lost, or told to stop. No round trip.
    pub fn may_work(&self) -> bool {
        self.states().all(|state| state.may_work())
    }

    /// How long all members stay held without another renewal.
    pub fn remaining(&self) -> Duration {
        if self.lost_member().is_some() {
            return Duration::ZERO;
        }
        self.states().map(|state| state.deadline()).min().unwrap_or(Moment::NEVER).left()
    }

    /// Resolves when a member is lost; never if all are released first.
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + use<> {
        let states: Vec<_> = self.states().cloned().collect();
        async move {
            let (reason, which, _) = select_all(states.iter().map(LostFuture::new)).await;
            states[which].loss(reason)
        }
    }

    /// Extends every member: see [`Guard::extend`](crate::Guard::extend).
    ///
    /// # Errors
    /// The first [`ExtendError`] of a member. The others are extended all the same.
    pub async fn extend(&self, by: Duration) -> Result<(), ExtendError> {
        let extending = self.holds.iter().map(|hold| ops::extend(&hold.session, &hold.state, by));
        join_all(extending).await.into_iter().collect()
    }

    /// Releases all members at once, and returns the result for each.
    pub async fn release(mut self) -> Vec<(Name, Result<(), ReleaseError>)> {
        let names = Vec::from_iter(self.names().cloned());
        let holds = std::mem::take(&mut self.holds);
        names.into_iter().zip(join_all(holds.into_iter().map(ops::release)).await).collect()
    }
}

impl Drop for Bundle {
    fn drop(&mut self) {
        // After a loss, the current task may have to cancel its work next, so it must not wait for the end of a span.
        let is_usable = |hold: &&Hold| !hold.session.core.opener.is_forked_child();
        let lost =
            self.holds.iter().filter(is_usable).find(|hold| hold.state.known_loss().is_some());
        let _queueing = lost.map(|hold| hold.session.core.events.reporter().enter());
        self.holds.clear();
    }
}

impl fmt::Debug for Bundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}
