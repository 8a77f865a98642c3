//! Sends the pushes of a job queue, and the calls that wait for replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use leasehold_lua::Call;
use tokio::sync::oneshot;

use super::send_task;
use crate::clock::{Moment, now};
use crate::engine::topic::{AskError, check_may_ask};
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::{Core, SessionHandle};
use crate::ops::{
    Answer, Caller, MAX_RESEND_TIME, NoAnswer, QueueAnswer, ReplicaChoice, admit_push,
    replicas_for_start, send_confirmed, send_while,
};
use crate::options::Replicas;
use crate::session::Session;
use crate::state::{PushPermit, SentPush};
use crate::tokio_quirks::unconstrained;

type PushResult = Result<QueueAnswer, AskError>;

/// Sends a push to the queue with this first `key`, once its master's window has room for a payload of `bytes`. The payload
/// is the last argument of the `call`.
pub(super) async fn send_one(
    session: &Session,
    key: &[u8],
    bytes: usize,
    choice: ReplicaChoice,
    call: &(dyn Fn() -> Call + Sync),
) -> Result<QueueAnswer, AskError> {
    let core = &session.handle.core;
    check_may_ask(core)?;
    // New facts and a confirmation need the session's thread, so they delay the end of a drain. A push that begins during
    // the drain does not, or a steady stream of pushes would make every drain last until its deadline.
    let is_draining = core.acquisitions.stopping.is_cancelled();
    let delay = (!is_draining).then(|| core.queues.pushes.delay_drain());
    let replicas = match admit_push(core, key, choice).await {
        Ok(replicas) => replicas,
        Err(refusal) => return check_may_ask(core).and(Err(AskError::unsent(refusal))),
    };
    let master = core.topology.master_of(key);
    let slot = core.topology.slot_of(key);
    let window = core.queues.pushes.window(master, slot, replicas, call_time(core, replicas));
    let delay = delay.filter(|_| replicas.is_some());
    let session = session.handle.clone();
    let replicas = replicas.map(|it| (it, choice.count.is_none()));
    if let Some(permit) = window.try_enter(bytes, delay) {
        // Boxed, so that a waiting push stays small.
        return Box::pin(send_push(session, call().into(), replicas, permit)).await;
    }
    let (caller, result) = oneshot::channel();
    let dispatch = Box::new(send_later(session, call(), replicas, caller));
    let (_ticket, new_queue) =
        window.enqueue(bytes, core.queues.pushes.delay_drain(), is_draining, dispatch);
    if let Some(send_queue) = new_queue {
        send_task::spawn(send_queue, replicas.is_some());
    }
    // Only the end of its runtime drops the task.
    let dropped = |_| Err(AskError::Failed { error: BackendError::timed_out(), doubtful: true });
    unconstrained(result).await.unwrap_or_else(dropped)
}

/// How many replicas have to confirm the start of a job in the queue with this first `key`, and how soon.
///
/// # Errors
/// [`BackendError`] if its master is new to the session, and doesn't answer.
pub async fn replicas(
    session: &Session,
    key: &[u8],
    choice: ReplicaChoice,
) -> Result<Option<(u32, Duration)>, BackendError> {
    let replicas = replicas_for_start(&session.handle.core, key, choice).await?;
    Ok(replicas.map(|Replicas { count, within }| (count, within)))
}

/// Sends a worker's call, and waits until `count` replicas have the state that its reply came from, for up to `within`.
///
/// The confirmation counts only while the `lease_left` of the key's lock lasts. The replicas may lack later renewals, so a
/// new master may have given the key to another worker by then.
///
/// # Errors
/// [`BackendError`] if Redis is unreachable or refuses the call.
pub async fn ask_confirmed(
    session: &Session,
    (count, within): (u32, Duration),
    lease_left: Duration,
    call: Call,
) -> Result<QueueAnswer, BackendError> {
    let wanted = Replicas { count, within };
    let until = now().plus(call_time(&session.handle.core, Some(wanted)));
    let lease_end = now().plus(lease_left);
    let sent = send_confirmed(&session.handle, &call.into(), (wanted, false), until).await;
    let mut answer = sent.map_err(|failed| failed.error)?;
    if lease_end.passed() && answer.unconfirmed.is_none() {
        let detail = "none before the lease of the key's lock ended";
        answer.unconfirmed = Some(BackendError::new(BackendErrorKind::NotReplicated, detail));
    }
    Ok(answer)
}

/// Returns what the send queue's task calls when the wait is over.
fn send_later(
    session: SessionHandle,
    call: Call,
    replicas: Option<(Replicas, bool)>,
    caller: oneshot::Sender<PushResult>,
) -> impl FnOnce(Result<PushPermit, BackendError>) -> Option<SentPush> {
    let call = session.core.queues.pushes.copies.store(call);
    move |permit| match check_after_wait(&session.core, permit) {
        Ok(permit) => begin(send_push(session, call.restore(), replicas, permit).boxed(), caller),
        Err(error) => {
            drop(caller.send(Err(error)));
            None
        }
    }
}

/// After a shutdown, a push fails if it had to wait for room in the window. A push that found room is still sent, as it
/// would have been if its caller had sent it directly.
fn check_after_wait(
    core: &Core,
    permit: Result<PushPermit, BackendError>,
) -> Result<PushPermit, AskError> {
    if !matches!(permit, Ok(PushPermit { found_window_full: false, .. })) {
        check_may_ask(core)?;
    }
    permit.map_err(AskError::unsent)
}

async fn send_push(
    session: SessionHandle,
    call: Arc<Call>,
    replicas: Option<(Replicas, bool)>,
    permit: PushPermit,
) -> PushResult {
    let answer = match replicas {
        Some(wanted) => send_confirmed(&session, &call, wanted, permit.deadline).await,
        None => send_unconfirmed(&session.core, &call, permit.deadline).await,
    };
    permit.finish(match &answer {
        Ok(answer) => answer.unconfirmed.as_ref(),
        Err(failed) => Some(&failed.error),
    });
    answer.map_err(AskError::from_no_answer)
}

/// Polls a push once, which fixes its place among the session's calls. Unless the push has ended already, returns a future
/// that finishes it. That future ends early if the caller drops the push.
fn begin(
    mut sending: BoxFuture<'static, PushResult>,
    mut caller: oneshot::Sender<PushResult>,
) -> Option<SentPush> {
    if let Some(result) = (&mut sending).now_or_never() {
        drop(caller.send(result));
        return None;
    }
    Some(Box::pin(async move {
        tokio::select! {
            biased;
            () = caller.closed() => {}
            result = sending => drop(caller.send(result)),
        }
    }))
}

async fn send_unconfirmed(
    core: &Core,
    call: &Arc<Call>,
    until: Moment,
) -> Result<QueueAnswer, NoAnswer> {
    let last_resend = now().plus(MAX_RESEND_TIME);
    let may_have_run = AtomicBool::new(false);
    let may_resend = || !may_have_run.load(Ordering::Relaxed) || !last_resend.passed();
    let on_doubt = || may_have_run.store(true, Ordering::Relaxed);
    let Answer { reply, doubtful, .. } =
        send_while(core, Caller::User, call, until, may_resend, on_doubt).await?;
    Ok(QueueAnswer { reply, doubtful, unconfirmed: None })
}

/// With replicas, a call waits for the `WAIT` in flight, and then for its own.
fn call_time(core: &Core, replicas: Option<Replicas>) -> Duration {
    core.settings.timeouts.response + replicas.map_or(Duration::ZERO, |it| it.within * 2)
}
