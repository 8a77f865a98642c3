//! Retries a script call until it is answered, fails permanently, or runs out of time.
//!
//! A call without a reply may or may not have run. Resending is safe, because the scripts are idempotent (I6).
//! Transient failures are retried with backoff, which a reconnect cuts short. `attempts.rs` has the rules.
//!
//! The result is `doubtful` if a failed attempt may have run, or may still run. Callers need that to interpret the
//! reply to a release (I7), and to guard against late duplicates (I9). A lease counts from when the answered attempt
//! was sent (I2).

use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures_util::FutureExt;
use leasehold_lua::grace::Effect;
use leasehold_lua::{Call, Reply};
use tokio::time::timeout;

use super::attempts::{Attempts, Next, NoAnswer};
use crate::backend::{Failure, ReplyFuture, key_of};
use crate::clock::{Moment, now, sleep_until};
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::Core;

/// The sender of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    User,
    /// A user's `try_acquire`. If an attempt times out, a resend gets one more response timeout to find out whether the
    /// lock was acquired. Nothing is sent to a master that is known to be down.
    Trying,
    /// A user's call for a latch. It has no deadline of its own, so it may wait behind a backlog for longer than it would retry.
    Topic,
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
    /// The [changes](crate::backend::Shards::changes) that the session had counted by then.
    pub(crate) changes: u64,
    /// A duplicate of the call got no reply. It may have run, or may still run.
    pub doubtful: bool,
}

/// Sends a call, and retries transient failures until `until`.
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
    caller: Caller,
    call: &Arc<Call>,
    until: Moment,
    is_wanted: impl Fn() -> bool,
    mut on_doubt: impl FnMut(),
) -> Result<Answer, NoAnswer> {
    let may_send = core.opener.check().and_then(|()| check_runtime());
    may_send.map_err(|error| NoAnswer { error, doubtful: false, unanswered: false })?;
    let is_try = caller == Caller::Trying;
    let mut attempts = Attempts::new(until, is_try.then_some(core.settings.timeouts.response));
    let mut slow_attempt = SlowAttempt(None);
    // I30: a grant from a former master may have missed the reclaims. The new one is asked instead.
    let is_current = |answer: &Answer| {
        answer.changes == core.topology.shards.changes()
            || Effect::of(call.script) != Effect::Grants
    };
    loop {
        if is_try && let Some(error) = core.known_outage(key_of(call)) {
            return Err(attempts.give_up(error));
        }
        let (sent, mut failure) = {
            let attempt = pin!(send_once(core, caller, call, attempts.until, &is_wanted));
            let answered = match slow_attempt.race(attempt).await {
                Continue((sent, reply)) => reply
                    .map(|reply| sent.answer(reply, attempts.doubtful))
                    .map_err(|it| (sent, it)),
                Break(answer) => Ok(answer),
            };
            match answered {
                Ok(answer) if is_current(&answer) => {
                    if caller != Caller::Worker {
                        core.admission.slow_start.answered();
                    }
                    return Ok(answer);
                }
                Ok(_) => (Sent::now(core), Failure { may_have_run: true, ..Failure::in_grace() }),
                Err(failed) => failed,
            }
        };
        if let Some(reply) = failure.pending.take() {
            slow_attempt = SlowAttempt(Some((sent, reply.0())));
        }
        core.note_failure(key_of(call), &failure);
        if is_try {
            core.suspect(&core.topology.master_of(key_of(call)), &failure.error);
        }
        if failure.may_have_run {
            on_doubt(); // This may change `is_wanted`.
        }
        // The waits are boxed, because few calls get to them and every caller's future would contain them.
        let (next, error) = attempts.after_failure(&failure, now().max(sent.at), is_wanted());
        match next {
            Next::RetryNow => {}
            Next::RetryAt(resume) => {
                let delay = Box::pin(timeout(resume.left(), core.came_back.notified()));
                if let Some(answer) =
                    slow_attempt.race(delay).await.break_value().filter(is_current)
                {
                    return Ok(answer);
                }
                if !is_wanted() {
                    return Err(attempts.give_up(error));
                }
            }
            Next::AwaitHedge => {
                let answer = slow_attempt.race(Box::pin(sleep_until(attempts.until))).await;
                if let Some(answer) = answer.break_value().filter(is_current) {
                    return Ok(answer);
                }
                // An answer from a former master leaves time to ask the new one.
                if attempts.until.passed() || !is_wanted() {
                    return Err(attempts.give_up(error));
                }
            }
            Next::GiveUp => return Err(attempts.give_up(error)),
        }
    }
}

/// When an attempt was sent.
#[derive(Clone, Copy)]
struct Sent {
    at: Moment,
    changes: u64,
}

impl Sent {
    fn now(core: &Core) -> Self {
        Self { at: now(), changes: core.topology.shards.changes() }
    }

    fn answer(self, reply: Reply, doubtful: bool) -> Answer {
        Answer { reply, sent: self.at, changes: self.changes, doubtful }
    }
}

/// The send time and pending reply of an attempt whose idle connection is presumed dead. The connection may only be
/// slow, so the next attempt is a hedged request: the first reply to either attempt is the answer.
struct SlowAttempt(Option<(Sent, ReplyFuture)>);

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
                    return Poll::Ready(Break(sent.answer(reply, true)));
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
) -> (Sent, Result<Reply, Failure>) {
    let (router, _permit) = match caller {
        Caller::User | Caller::Trying | Caller::Topic => (&core.commands, None),
        Caller::Worker => (&core.background, Box::pin(core.permits.for_call(key_of(call))).await),
    };
    // An acquisition that ends before the session opens gets no cancellation, so its call must not be sent later.
    if !core.topology.opening.is_open() {
        let asked = Sent::now(core);
        let opened = Box::pin(router.until_open(key_of(call), asked.at, until)).await;
        if let Some(failure) = opened.err().or((!is_wanted()).then(Failure::connecting_timed_out)) {
            return (asked, Err(failure));
        }
    }
    let mut sent = Sent::now(core);
    if core.topology.shards.may_hold_back(sent.at) {
        let was_wanted = is_wanted();
        let passed = Box::pin(router.hold_back(call, until)).await;
        // I9: the acquisition may have been cancelled meanwhile.
        if let Some(failure) = passed.err().or((was_wanted && !is_wanted()).then(Failure::in_grace))
        {
            return (sent, Err(failure));
        }
        sent = Sent::now(core);
    }
    let latest = if caller == Caller::Topic { Moment::NEVER } else { until };
    (sent, router.call_until(call, sent.at, until, latest).await)
}

/// Fails outside a tokio runtime, where redis-rs would panic.
pub(crate) fn check_runtime() -> Result<(), BackendError> {
    let runtime = tokio::runtime::Handle::try_current();
    runtime.map(drop).map_err(|_| BackendError::new(BackendErrorKind::NoRuntime, ""))
}
