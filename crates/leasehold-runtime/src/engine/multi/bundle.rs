//! The held locks behind a multi-lock's guard. A callback on each member ends the others when it is lost (I16).

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_all};

use crate::clock::Moment;
use crate::error::{AcquireError, ExtendError, Lost, ReleaseError};
use crate::guard::LostFuture;
use crate::handle::SessionHandle;
use crate::name::Name;
use crate::ops::{self, Hold};
use crate::state::HoldState;
use crate::sync::Mutex;
use crate::token::FencingToken;

/// Several holds that are lost together: if one is lost, the others are released at once. Dropping it releases all.
pub struct Bundle {
    members: Vec<(SessionHandle, Arc<HoldState>)>,
    holds: Arc<Mutex<Vec<Hold>>>,
}

fn take(holds: &Mutex<Vec<Hold>>) -> Vec<Hold> {
    std::mem::take(&mut *holds.lock())
}

impl Bundle {
    pub(crate) fn new(holds: Vec<Hold>) -> Result<Self, AcquireError> {
        let holds: Vec<_> = holds.into_iter().map(Hold::hand_out).collect();
        holds.iter().try_for_each(|hold| hold.state.check_not_revoked())?;
        let member = |hold: &Hold| (hold.session.clone(), hold.state.clone());
        let members: Vec<_> = holds.iter().map(member).collect();
        let holds = Arc::new(Mutex::new(holds));
        for (_, state) in &members {
            let all = Arc::downgrade(&holds);
            state.on_loss(move || {
                if let Some(all) = all.upgrade() {
                    ops::end_after_loss(take(&all));
                }
            });
        }
        Ok(Self { members, holds })
    }

    fn states(&self) -> impl Iterator<Item = &Arc<HoldState>> {
        self.members.iter().map(|(_, state)| state)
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
        let extending = self.members.iter().map(|(session, state)| ops::extend(session, state, by));
        join_all(extending).await.into_iter().collect()
    }

    /// Releases all members at once, and returns the result for each. If one was lost before, the others were released
    /// at that moment.
    pub async fn release(self) -> Vec<(Name, Result<(), ReleaseError>)> {
        let holds = take(&self.holds);
        let released = if holds.is_empty() {
            let verdict = |state: &Arc<HoldState>| match state.known_loss() {
                Some(reason) => Err(state.loss(reason).into()),
                None => Ok(()),
            };
            self.states().map(verdict).collect()
        } else {
            join_all(holds.into_iter().map(ops::release)).await
        };
        self.names().cloned().zip(released).collect()
    }
}

impl fmt::Debug for Bundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}
