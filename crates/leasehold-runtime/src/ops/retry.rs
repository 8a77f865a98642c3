//! Sending one call until it is answered.

use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use leasehold_lua::{Call, Reply};
use tokio::time::timeout;

use crate::backend::{Failure, ReplyFuture, key_of};
use crate::clock::{Backoff, Moment, now, sleep_until};
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::Core;

/// With less time than this left, no copy is sent: a reply would hardly arrive in time, and then it would be unknown
/// whether the call ran.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(10);

/// The sender of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    User,
    /// A user who tries to acquire a lock. The time limit covers only one copy. If that gets no reply, another one has
    /// as long again to find out whether it acquired the lock. No copy is sent to a master that is known to be down.
    Trying,
    /// The worker may have tens of thousands of calls at a time. They take turns, so that renewals need not wait for
    /// all of them.
    Worker,
}

/// The reply to a call.
#[derive(Debug)]
pub struct Answer {
    /// The result of the script.
    pub reply: Reply,
    /// When the answered copy was sent. Leases count from here.
    pub(crate) sent: Moment,
    /// Another copy of the call got no reply. It may have run, or may still run.
    pub doubtful: bool,
}

/// A call got no reply, or was refused.
pub(crate) struct NoAnswer {
    pub(crate) error: BackendError,
    /// A copy may have run, or may still run.
    pub(crate) doubtful: bool,
    /// A copy got no reply. Otherwise each one was refused, perhaps halfway, or was never sent.
    pub(crate) unanswered: bool,
}

/// Sends a call, and sends it again while that may help, until `until`. Every script replies to a second copy as it did
/// to the first (I6).
///
/// The first command after an idle connection broke always fails, so it is repeated at once; so is a call to a server
/// that has become a replica, which leads to a new connection and perhaps to the new master. That happens once. An
/// address may follow a failover late, so further failures that may pass are followed by pauses.
pub(crate) fn send<'a>(
    core: &'a Core,
    caller: Caller,
    call: &'a Arc<Call>,
    until: Moment,
) -> impl Future<Output = Result<Answer, NoAnswer>> {
    send_while(core, caller, call, until, || true, || ())
}

/// The same, but no further copy is sent unless the call `is_wanted`. `copy_lost` is called whenever a copy got no reply
/// and may still arrive.
pub(super) async fn send_while(
    core: &Core,
    mut caller: Caller,
    call: &Arc<Call>,
    mut until: Moment,
    is_wanted: impl Fn() -> bool,
    mut copy_lost: impl FnMut(),
) -> Result<Answer, NoAnswer> {
    let may_send = core.opener.check().and_then(|()| check_runtime());
    may_send.map_err(|error| NoAnswer { error, doubtful: false, unanswered: false })?;
    let mut pauses = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
    let (mut doubtful, mut unanswered, mut hurried) = (false, false, false);
    let mut earlier: Option<BackendError> = None;
    let mut slow_copy = SlowCopy(None);
    let is_try = caller == Caller::Trying;
    loop {
        if is_try && let Some(error) = core.known_outage(key_of(call)) {
            return Err(NoAnswer { error, doubtful, unanswered });
        }
        let (sent, mut failure) =
            match slow_copy.race(pin!(send_once(core, caller, call, until, &is_wanted))).await {
                Continue((sent, Ok(reply))) => return Ok(Answer { reply, sent, doubtful }),
                Continue((sent, Err(failure))) => (sent, failure),
                Break(answer) => return Ok(answer),
            };
        if let Some(reply) = failure.pending.take() {
            slow_copy = SlowCopy(Some((sent, reply.0())));
        }
        core.note_failure(&failure);
        if is_try {
            core.suspect(&core.topology.master_of(key_of(call)), &failure.error);
        }
        let needs_new_connection = failure.needs_new_connection();
        if failure.may_have_run {
            doubtful = true;
            unanswered |= !failure.is_refusal;
            copy_lost();
            if failure.timed_out && caller == Caller::Trying {
                (caller, until) = (Caller::User, until.plus(core.settings.timeouts.response));
            }
        }
        // A copy that was cut short by the end of the wait says nothing about the server: report the error before it.
        let error = match earlier.take() {
            Some(earlier) if failure.timed_out && until.passed() => earlier,
            Some(_) | None => failure.error,
        };
        if !failure.transient || until.passed() || !is_wanted() {
            return Err(NoAnswer { error, doubtful, unanswered });
        }
        if needs_new_connection && !std::mem::replace(&mut hurried, true) {
            continue;
        }
        let resume = now().max(sent).plus(pauses.pause());
        if resume.plus(MIN_ATTEMPT_TIMEOUT) >= until {
            let answer = slow_copy.race(Box::pin(sleep_until(until))).await.break_value();
            return answer.ok_or(NoAnswer { error, doubtful, unanswered });
        }
        // Boxed, because few calls get here and every caller's future would contain it.
        let pause = Box::pin(timeout(resume.left(), core.came_back.notified()));
        if let Break(answer) = slow_copy.race(pause).await {
            return Ok(answer);
        }
        if !is_wanted() {
            return Err(NoAnswer { error, doubtful, unanswered });
        }
        earlier = Some(error);
    }
}

/// A copy whose idle connection is presumed dead, and when it was sent. The connection may only be slow, so the next
/// copy is a hedged request: the first reply to either one is the answer.
struct SlowCopy(Option<(Moment, ReplyFuture)>);

impl SlowCopy {
    /// Runs `step`, unless the copy is answered first. A failure of the copy is ignored.
    fn race<F: Future + Unpin>(
        &mut self,
        mut step: F,
    ) -> impl Future<Output = ControlFlow<Answer, F::Output>> {
        poll_fn(move |context| {
            if let Some((sent, pending)) = &mut self.0
                && let Poll::Ready(reply) = pending.poll_unpin(context)
            {
                let sent = *sent; // I2: the lease counts from this copy.
                self.0 = None;
                if let Ok(reply) = reply {
                    // I9: one copy is counted as lost already. That is now the later copy, which may still arrive.
                    return Poll::Ready(Break(Answer { reply, sent, doubtful: true }));
                }
            }
            step.poll_unpin(context).map(Continue)
        })
    }
}

async fn send_once(
    core: &Core,
    caller: Caller,
    call: &Arc<Call>,
    until: Moment,
    is_wanted: impl Fn() -> bool,
) -> (Moment, Result<Reply, Failure>) {
    let (router, _permit) = match caller {
        Caller::User | Caller::Trying => (&core.commands, None),
        Caller::Worker => (&core.background, Box::pin(core.call_permit(key_of(call))).await),
    };
    // What ends before the session is open gets no cancellation, so its call must not leave afterwards.
    if !core.topology.opening.is_open() {
        let asked = now();
        let opened = Box::pin(router.until_open(key_of(call), asked, until)).await;
        if let Some(failure) = opened.err().or((!is_wanted()).then(Failure::connecting_timed_out)) {
            return (asked, Err(failure));
        }
    }
    let sent = now();
    (sent, router.call_until(call, sent, until).await)
}

/// The client library panics outside a tokio runtime, so this is an error of ours.
pub(crate) fn check_runtime() -> Result<(), BackendError> {
    let runtime = tokio::runtime::Handle::try_current();
    runtime.map(drop).map_err(|_| BackendError::new(BackendErrorKind::NoRuntime, ""))
}
