//! Retries a script call until it is answered, fails permanently, or runs out of time.
//!
//! A call without a reply may or may not have run. Resending is safe, because the scripts are idempotent (I6).
//! Transient failures are retried with backoff, which a reconnect cuts short.
//!
//! The result is `doubtful` if a failed attempt may have run, or may still run. Callers need that to interpret the
//! reply to a release (I7), and to guard against late duplicates (I9). A lease counts from when the answered attempt
//! was sent (I2).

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

/// No retry starts with less time left. Its reply would hardly arrive in time, leaving it unknown whether the call ran.
pub(super) const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(10);

/// The sender of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    User,
    /// A user's `try_acquire`. If an attempt times out, a resend gets one more response timeout to find out whether the
    /// lock was acquired. Nothing is sent to a master that is known to be down.
    Trying,
    /// The session's background thread, which may have tens of thousands of calls at a time. Each needs a permit, so
    /// that renewals don't queue behind all of them.
    Worker,
}

/// The reply to a call.
#[derive(Debug)]
pub struct Answer {
    /// The result of the script.
    pub reply: Reply,
    /// When the answered attempt was sent. Leases count from here.
    pub(crate) sent: Moment,
    /// A duplicate of the call got no reply. It may have run, or may still run.
    pub doubtful: bool,
}

/// A call got no reply, or was refused.
pub(crate) struct NoAnswer {
    pub(crate) error: BackendError,
    /// An attempt may have run, or may still run.
    pub(crate) doubtful: bool,
    /// An attempt got no reply. If `false`, every attempt was refused, perhaps halfway, or was never sent.
    pub(crate) unanswered: bool,
}

/// Sends a call, and retries transient failures until `until`.
///
/// The first failure that needs a new connection is retried at once: an idle connection has broken, or the server has
/// become a replica, and reconnecting may reach the new master. Later failures back off, because an address may be slow
/// to follow a failover.
pub(crate) fn send<'a>(
    core: &'a Core,
    caller: Caller,
    call: &'a Arc<Call>,
    until: Moment,
) -> impl Future<Output = Result<Answer, NoAnswer>> {
    send_while(core, caller, call, until, || true, || ())
}

/// Like [`send`], but retries only while `is_wanted` returns `true`. Calls `on_doubt` for each failed attempt that may
/// have run, or may still arrive.
pub(crate) async fn send_while(
    core: &Core,
    mut caller: Caller,
    call: &Arc<Call>,
    mut until: Moment,
    is_wanted: impl Fn() -> bool,
    mut on_doubt: impl FnMut(),
) -> Result<Answer, NoAnswer> {
    let may_send = core.opener.check().and_then(|()| check_runtime());
    may_send.map_err(|error| NoAnswer { error, doubtful: false, unanswered: false })?;
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
    let mut doubtful = false;
    let mut unanswered = false;
    let mut skipped_backoff = false;
    let mut earlier: Option<BackendError> = None;
    let mut slow_attempt = SlowAttempt(None);
    let is_try = caller == Caller::Trying;
    loop {
        if is_try && let Some(error) = core.known_outage(key_of(call)) {
            return Err(NoAnswer { error, doubtful, unanswered });
        }
        let (sent, mut failure) =
            match slow_attempt.race(pin!(send_once(core, caller, call, until, &is_wanted))).await {
                Continue((sent, Ok(reply))) => return Ok(Answer { reply, sent, doubtful }),
                Continue((sent, Err(failure))) => (sent, failure),
                Break(answer) => return Ok(answer),
            };
        if let Some(reply) = failure.pending.take() {
            slow_attempt = SlowAttempt(Some((sent, reply.0())));
        }
        core.note_failure(key_of(call), &failure);
        if is_try {
            core.suspect(&core.topology.master_of(key_of(call)), &failure.error);
        }
        let needs_new_connection = failure.needs_new_connection();
        if failure.may_have_run {
            doubtful = true;
            unanswered |= !failure.is_refusal();
            on_doubt();
            if failure.has_timed_out() && caller == Caller::Trying {
                caller = Caller::User;
                until = until.plus(core.settings.timeouts.response);
            }
        }
        // A timeout at the end of the wait does not show what is wrong with the server. Report the previous error.
        let error = match earlier.take() {
            Some(earlier) if failure.has_timed_out() && until.passed() => earlier,
            Some(_) | None => failure.error.clone(),
        };
        if !failure.is_transient() || until.passed() || !is_wanted() {
            return Err(NoAnswer { error, doubtful, unanswered });
        }
        if needs_new_connection && !std::mem::replace(&mut skipped_backoff, true) {
            continue;
        }
        let resume = now().max(sent).plus(backoff.next_delay());
        if resume.plus(MIN_ATTEMPT_TIMEOUT) >= until {
            let answer = slow_attempt.race(Box::pin(sleep_until(until))).await.break_value();
            return answer.ok_or(NoAnswer { error, doubtful, unanswered });
        }
        // Boxed, because few calls get here and every caller's future would contain it.
        let delay = Box::pin(timeout(resume.left(), core.came_back.notified()));
        if let Break(answer) = slow_attempt.race(delay).await {
            return Ok(answer);
        }
        if !is_wanted() {
            return Err(NoAnswer { error, doubtful, unanswered });
        }
        earlier = Some(error);
    }
}

/// The send time and pending reply of an attempt whose idle connection is presumed dead. The connection may only be
/// slow, so the next attempt is a hedged request: the first reply to either attempt is the answer.
struct SlowAttempt(Option<(Moment, ReplyFuture)>);

impl SlowAttempt {
    /// Runs `step`, unless the slow attempt is answered first. A failure of the slow attempt is ignored.
    fn race<F: Future + Unpin>(
        &mut self,
        mut step: F,
    ) -> impl Future<Output = ControlFlow<Answer, F::Output>> {
        poll_fn(move |context| {
            if let Some((sent, pending)) = &mut self.0
                && let Poll::Ready(reply) = pending.poll_unpin(context)
            {
                let sent = *sent; // I2: the lease counts from this attempt.
                self.0 = None;
                if let Ok(reply) = reply {
                    // I9: `on_doubt` has counted one attempt. That count now stands for the resend, which may still
                    // arrive.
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
        Caller::Worker => (&core.background, Box::pin(core.permits.for_call(key_of(call))).await),
    };
    // An acquisition that ends before the session opens gets no cancellation, so its call must not be sent later.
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

/// Fails outside a tokio runtime, where redis-rs would panic.
pub(crate) fn check_runtime() -> Result<(), BackendError> {
    let runtime = tokio::runtime::Handle::try_current();
    runtime.map(drop).map_err(|_| BackendError::new(BackendErrorKind::NoRuntime, ""))
}
