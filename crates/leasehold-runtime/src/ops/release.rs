//! Releasing a hold, and learning whether it was still held.
//!
//! The caller's task stops the renewals (I3), and sends the release. If that fails or the future is dropped, the worker
//! retries in the background. The result is never a guess (I7): "not held" is reported as unknown if an earlier attempt
//! may have run.

use std::sync::Arc;

use leasehold_lua::reply::ReleaseReply;

use super::admission::flush_task;
use super::hold::Hold;
use super::retry::{Caller, send};
use crate::clock::now;
use crate::error::{BackendError, LostReason, ReleaseError};
use crate::event::Event;
use crate::handle::SessionHandle;
use crate::plan::{Calls, Plan};
use crate::state::{Cleanup, HoldState};

/// Releases a hold. If no reply comes or the future is dropped, the worker retries until the lease has ended.
pub(crate) async fn release(mut hold: Hold) -> Result<(), ReleaseError> {
    let refused = |source| ReleaseError::Backend { name: hold.state.plan.name().clone(), source };
    hold.session.core.opener.check().map_err(refused)?;
    let calls = hold.leave().map_err(|reason| hold.state.loss(reason))?;
    let session = hold.session.clone();
    let state = hold.state.clone();
    let cleanup = Some(Cleanup::ReleaseAndReport { doubtful: false });
    Releasing { session, state, calls, cleanup }.send().await
}

/// Releases a hold that was never in a guard. Nobody has relied on it, so no loss or failure is reported.
pub(crate) async fn cancel(mut hold: Hold) {
    let Ok(calls) = hold.leave() else { return };
    let core = &hold.session.core;
    let plan = &hold.state.plan;
    let mut releasing = Releasing {
        session: hold.session.clone(),
        state: hold.state.clone(),
        calls,
        cleanup: Some(Cleanup::Cancel),
    };
    let call = Arc::new(plan.cancel(calls, core.terms()));
    let until = now().plus(core.settings.timeouts.response);
    if let Ok(answer) = send(core, Caller::User, &call, until).await
        && let Ok(reply) = ReleaseReply::decode(&answer.reply)
    {
        releasing.answered(&reply);
    }
}

/// What the reply to the release of a hold means.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Released {
    Done,
    Lost(LostReason),
    Unknown,
}

impl Released {
    /// I7: "not held" proves no loss if the call is `doubtful`, because an earlier send may have released the lock.
    pub(crate) fn of(plan: &Plan, reply: &ReleaseReply, doubtful: bool) -> Self {
        match reply {
            ReleaseReply::Released { .. } if plan.is_void() => Self::Lost(LostReason::Expired),
            ReleaseReply::Released { .. } => Self::Done,
            ReleaseReply::NotHeld { .. } | ReleaseReply::Left { .. } if doubtful => Self::Unknown,
            ReleaseReply::NotHeld { why, .. } => Self::Lost(LostReason::of(*why)),
            // The server had lost the hold, and a late acquire or check has put its id into the queue.
            ReleaseReply::Left { holder: Some(_), .. } => Self::Lost(LostReason::NotOwner),
            ReleaseReply::Left { holder: None, .. } => Self::Lost(LostReason::Expired),
        }
    }
}

/// A release that has not been answered.
struct Releasing {
    session: SessionHandle,
    state: Arc<HoldState>,
    calls: Calls,
    /// The cleanup that `Drop` gives to the worker; `None` once the release is complete.
    cleanup: Option<Cleanup>,
}

impl Releasing {
    async fn send(mut self) -> Result<(), ReleaseError> {
        let core = self.session.core.clone();
        let plan = self.state.plan.clone();
        flush_task(&core, &plan.spec);
        let call = plan.release(self.calls, core.terms());
        let until = now().plus(core.settings.timeouts.response * 2);
        self.cleanup = Some(Cleanup::ReleaseAndReport { doubtful: true });
        let answer = send(&core, Caller::User, &call.into(), until).await;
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
        self.answered(&reply);
        match Released::of(&plan, &reply, answer.doubtful) {
            Released::Done => Ok(()),
            Released::Lost(reason) => {
                self.state.report_loss(reason);
                Err(self.state.loss(reason).into())
            }
            Released::Unknown => Err(self.unknown(BackendError::timed_out())),
        }
    }

    fn answered(&mut self, reply: &ReleaseReply) {
        let (acquisitions, uuid) = (&self.session.core.acquisitions, self.state.plan.uuid());
        if reply.again() {
            acquisitions.released(uuid);
        } else {
            self.cleanup = None;
            acquisitions.finish(uuid);
        }
    }

    fn unknown(&self, source: BackendError) -> ReleaseError {
        let name = self.state.plan.name().clone();
        let trace = self.state.plan.acquisition.trace;
        self.session.core.events.emit_for(trace, &Event::ReleaseUnknown { name: name.clone() });
        ReleaseError::Unknown { name, source }
    }
}

impl Drop for Releasing {
    fn drop(&mut self) {
        if let Some(cleanup) = self.cleanup {
            self.session.end(&self.state.plan, self.calls, cleanup);
        }
    }
}
