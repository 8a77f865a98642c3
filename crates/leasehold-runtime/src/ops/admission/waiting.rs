//! The caller's side of an acquire that admission control holds back in a local (in-process) queue.
//!
//! The caller waits for the dispatcher's answer and enforces its own timeout. If the caller gives up, the worker
//! cancels what the dispatcher has sent for it: its own call, or a shared *place* in the lock's queue in Redis (I9).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task;
use tokio::time::timeout;

use super::call::AcquireCall;
use super::controller::{Id, Shares};
use super::dispatcher::{Departure, Dispatcher, QueuedAcquire};
use super::fast_path::bounds;
use super::report::Throttled;
use crate::clock::{now, sleep_until};
use crate::error::{AcquireError, BackendError, BackendErrorKind};
use crate::handle::{Core, SessionHandle};
use crate::ops::ask_all::AskedAll;
use crate::ops::retry::Caller;
use crate::ops::timeout_error::{health, is_backlog};
use crate::ops::wait::{Wait, leave_timeout};
use crate::plan::{Calls, CoalescingKey, Plan, Spec};
use crate::state::Cleanup;
use crate::telemetry::Acquiring;
use crate::tokio_quirks::{lateness, vacate_lifo_slot};

pub(super) async fn wait_in_queue(
    dispatcher: Arc<Dispatcher>,
    session: &SessionHandle,
    call: &AcquireCall,
    shares: Shares<CoalescingKey>,
    wait: Wait,
    acquiring: Option<&Acquiring>,
) -> AskedAll {
    let core = &*session.core;
    let spec = call.spec();
    let mut pending = PendingAnswer::join(dispatcher, session, call, shares, wait, acquiring);
    let failed = |source| AcquireError::Backend { name: spec.name().clone(), source };
    let no_runtime = |_| Err(failed(BackendError::new(BackendErrorKind::NoRuntime, "")));
    let overslept = tokio::select! {
        biased;
        asked = &mut pending.answer => return pending.accept(asked.unwrap_or_else(no_runtime)),
        // An acquire with an owner may be a re-entry, which a drain allows. It is not rate-limited, so its call is sent
        // soon.
        () = core.acquisitions.closed.cancelled(), if call.is_plain() => {
            return Err(AcquireError::Closed { name: spec.name().clone() });
        }
        overslept = time_is_up(core, spec, wait) => overslept,
    };
    let may_be_answered = pending.leave();
    let cause = core.topology.opening.error().or_else(|| health(core, spec).last_failure());
    let cause = cause.unwrap_or_else(BackendError::timed_out);
    if !may_be_answered {
        return Err(failed(cause));
    }
    let ended = now();
    // The waiter's call or place may be in flight, so allow a grace period as long as that for leaving the queue. A
    // multi-lock budgets its own overtime. If the thread was blocked, every acquire gives the dispatcher time to
    // deliver the replies that have arrived meanwhile.
    let may_linger = matches!(call, AcquireCall::Lock(_)) && is_backlog(core, spec, wait, &cause);
    let grace = if may_linger { leave_timeout(core) } else { overslept.min(leave_timeout(core)) };
    let late = match grace.is_zero() {
        true => pending.answer.try_recv().ok(),
        false => timeout(grace, &mut pending.answer).await.ok().and_then(Result::ok),
    };
    let mut asked = pending.accept(late.ok_or_else(|| failed(cause))?);
    for entered in asked.iter_mut().flatten() {
        entered.overdue = now().since(ended);
    }
    asked
}

/// Sleeps until the wait ends, and returns how late the task woke up. An unanswered try gets a second response timeout,
/// as on the fast path.
async fn time_is_up(core: &Core, spec: &Spec, wait: Wait) -> Duration {
    let mut until = wait.until;
    sleep_until(until).await;
    if wait.caller == Caller::Trying && !health(core, spec).refuses() {
        until = until.plus(core.settings.timeouts.response);
        sleep_until(until).await;
    }
    lateness(until)
}

/// An acquire that has joined a local queue, and has no answer. Dropping it gives up.
struct PendingAnswer<'a> {
    session: &'a SessionHandle,
    dispatcher: Arc<Dispatcher>,
    answer: oneshot::Receiver<AskedAll>,
    /// `None` once the acquire has left the local queue.
    id: Option<Id>,
    /// The call that may have to be undone on the server: the acquire's own, or that of a shared place that was
    /// assigned to the acquire when it left.
    call: Option<AcquireCall>,
    /// `None` for a multi-lock, which has no single trace.
    acquiring: Option<&'a Acquiring>,
}

impl<'a> PendingAnswer<'a> {
    fn join(
        dispatcher: Arc<Dispatcher>,
        session: &'a SessionHandle,
        call: &AcquireCall,
        shares: Shares<CoalescingKey>,
        wait: Wait,
        acquiring: Option<&'a Acquiring>,
    ) -> Self {
        let spec = call.spec();
        let (reply_to, answer) = oneshot::channel();
        let throttled = Some(Throttled::new(session, spec));
        let waiter = QueuedAcquire {
            session: session.clone(),
            call: call.clone(),
            wait,
            reply_to,
            throttled,
        };
        let bounds = bounds(&session.core, &health(&session.core, spec));
        let id = dispatcher.update_and_send(|table| {
            table.controller.set_bounds(bounds);
            if let Some(direct) = bounds.overdue_direct {
                table.controller.close_unused(direct);
            }
            let is_open = session.core.topology.opening.is_open();
            let (id, flushed) = table.controller.join(
                spec.key(),
                shares,
                task::try_id(),
                wait.began..wait.until,
                is_open,
            );
            table.waiters.insert(id.number, waiter);
            (id, flushed)
        });
        Self { session, dispatcher, answer, id: Some(id), call: Some(call.clone()), acquiring }
    }

    /// Takes the answer, which does its own cleanup from now on.
    fn accept(mut self, asked: AskedAll) -> AskedAll {
        self.id = None;
        let call = self.call.take();
        match (asked.as_deref(), call.as_ref().map(AcquireCall::plans)) {
            // This may be a shared place, which has a plan of its own.
            (Ok([entered]), _) => self.record_trace(&entered.flight.plan),
            (_, Some([plan])) => self.record_trace(plan),
            _ => {}
        }
        asked
    }

    fn record_trace(&self, plan: &Plan) {
        if let Some(acquiring) = self.acquiring {
            acquiring.attempt(plan);
        }
    }

    /// Leaves the local queue. Returns whether the acquire has a call or a place, whose answer may still come.
    fn leave(&mut self) -> bool {
        let Some(id) = self.id.take() else { return false };
        match self.dispatcher.update(|table| table.leave(&id)) {
            Departure::AlreadySent => {}
            Departure::WithPlace(place) => {
                self.call = Some(place);
                vacate_lifo_slot();
            }
            Departure::Unsent(waiter) => {
                // Otherwise dropping its sender would wake the current task.
                self.answer.close();
                drop(waiter);
                return false;
            }
        }
        true
    }
}

impl Drop for PendingAnswer<'_> {
    /// I9: the worker cleans up, because nobody may drive the dispatcher's runtime any more. The dispatcher may also be
    /// about to send the call.
    fn drop(&mut self) {
        if self.session.core.opener.is_forked_child() {
            return;
        }
        self.leave();
        let mut was_sent = false;
        for plan in self.call.iter().flat_map(AcquireCall::plans) {
            self.record_trace(plan);
            plan.end_wait();
            if self.session.core.acquisitions.end(plan.uuid()).is_some() {
                self.session.end(plan, Calls::InFlight, Cleanup::Cancel);
                was_sent = true;
            }
        }
        if was_sent {
            self.answer.close();
            vacate_lifo_slot();
        }
    }
}
