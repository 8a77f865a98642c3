//! Releasing a hold, and learning whether it was still held.

use std::sync::Arc;

use leasehold_lua::reply::ReleaseReply;

use super::hold::Hold;
use super::send::{Caller, send};
use crate::clock::now;
use crate::error::{BackendError, LostReason, ReleaseError};
use crate::event::Event;
use crate::handle::{Cleanup, SessionHandle};
use crate::state::HoldState;

/// Releases a hold. If it gets no reply, or is dropped, the worker goes on until the lease has ended.
pub(crate) async fn release(mut hold: Hold) -> Result<(), ReleaseError> {
    let late = hold.leave().map_err(|reason| hold.state.loss(reason))?;
    let (session, state) = (hold.session.clone(), hold.state.clone());
    let cleanup = Some(Cleanup::ReleaseAndReport { doubtful: false });
    Releasing { session, state, late, cleanup }.send().await
}

/// The reason why the release of a hold did not find it; `None` if it has released it.
pub(crate) fn loss_in(reply: &ReleaseReply) -> Option<LostReason> {
    match reply {
        ReleaseReply::Released { .. } => None,
        ReleaseReply::NotHeld { why, .. } => Some(LostReason::of(*why)),
        // The server had lost the hold, and a late acquire or check has put its id into the queue.
        ReleaseReply::Left { holder: Some(_), .. } => Some(LostReason::NotOwner),
        ReleaseReply::Left { holder: None, .. } => Some(LostReason::Expired),
    }
}

/// A release that has not been confirmed.
struct Releasing {
    session: SessionHandle,
    state: Arc<HoldState>,
    late: bool,
    /// How the worker goes on if the release is dropped.
    cleanup: Option<Cleanup>,
}

impl Releasing {
    async fn send(mut self) -> Result<(), ReleaseError> {
        let (core, plan) = (self.session.core.clone(), self.state.plan.clone());
        let call = plan.release(self.late, core.terms());
        let until = now().plus(core.settings.timeouts.response * 2);
        self.cleanup = Some(Cleanup::ReleaseAndReport { doubtful: true });
        let answer = send(&core, Caller::User, &call.into(), until, || ()).await;
        // The caller learns the result, so the worker need not report anything.
        self.cleanup = Some(Cleanup::Release);
        let name = || plan.name().clone();
        let answer = match answer {
            Ok(answer) => answer,
            Err(failed) if failed.unanswered => return Err(self.unknown(failed.error)),
            Err(failed) => {
                return Err(ReleaseError::Backend { name: name(), source: failed.error });
            }
        };
        let reply = ReleaseReply::decode(&answer.reply)
            .map_err(|error| ReleaseError::Unknown { name: name(), source: error.into() })?;
        if !reply.again() {
            self.cleanup = None;
            core.acquisitions.forget(plan.uuid());
        }
        // I7: only the reply to the only copy says that it was not held.
        match loss_in(&reply) {
            None => Ok(()),
            Some(reason) if !answer.doubtful => {
                self.state.report_loss(reason);
                Err(self.state.loss(reason).into())
            }
            Some(_) => Err(self.unknown(BackendError::timed_out())),
        }
    }

    fn unknown(&self, source: BackendError) -> ReleaseError {
        let name = self.state.plan.name().clone();
        self.session.core.events.emit(&Event::ReleaseUnknown { name: name.clone() });
        ReleaseError::Unknown { name, source }
    }
}

impl Drop for Releasing {
    fn drop(&mut self) {
        if let Some(cleanup) = self.cleanup {
            self.session.end(&self.state.plan, self.late, cleanup);
        }
    }
}
