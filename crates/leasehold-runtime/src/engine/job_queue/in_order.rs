//! Keeps the order of the pushes that one task begins for one key, without a round trip between them.
//!
//! The *predecessor* is the last unfinished push of the same task for the same key. Unless `:seen` has its answer, the script
//! replies `TOO_EARLY`. The client then resends the push right after its predecessor, or fails it if that has failed.
//! If an attempt may have run, such a resend begins within 10 s of the push, and has its own 30 s. It may first wait 20 s for room.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Call;
use leasehold_lua::queue::PushReply;
use rustc_hash::FxBuildHasher;
use tokio::time::timeout;

use super::calls::send_one;
use crate::clock::now;
use crate::engine::topic::AskError;
use crate::error::{BackendError, BackendErrorKind};
use crate::ops::{MAX_RESEND_TIME, QueueAnswer, ReplicaChoice};
use crate::session::Session;
use crate::state::Refusal;

/// How long a push waits for those before it.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// A push, as far as the session has to know it.
#[derive(Debug, Clone, Copy)]
pub struct Push<'a> {
    /// The first Redis key of the queue.
    pub queue: &'a [u8],
    /// The job key.
    pub key: &'a str,
    /// Identifies the call and its copies.
    pub call_id: &'a str,
    /// The size of the payload, which is the last argument of the call.
    pub bytes: usize,
    /// The queue's option `wait_replicas`.
    pub replicas: ReplicaChoice,
}

/// Sends a push. `call` gets the id of the call that has to come first, or nothing.
///
/// The reply is never `TooEarly`. If an earlier push fails, this one gets the same refusal or error.
///
/// # Errors
/// See [`AskError`].
pub async fn push(
    session: &Session,
    push: Push<'_>,
    call: &(dyn Fn(&str) -> Call + Sync),
) -> Result<QueueAnswer, AskError> {
    session.handle.core.opener.check().map_err(AskError::unsent)?; // A forked process must not take the session's mutexes.
    let task = tokio::task::try_id().ok_or_else(|| std::thread::current().id());
    let chain = FxBuildHasher.hash_one((task, push.queue, push.key));
    let order = &session.handle.core.queues.pushes.order;
    let (place, mut after) = order.join(chain, Arc::from(push.call_id));
    let (mut doubtful, mut give_up) = (false, None);
    let refusal = loop {
        let call = || call(after.as_deref().unwrap_or_default());
        let sending = send_one(session, push.queue, push.bytes, push.replicas, &call);
        let sent = match doubtful {
            // I6: with a long response timeout, the send queue could hold a resend until Redis has forgotten the first copy.
            true => Box::pin(timeout(place.began.plus(MAX_RESEND_TIME).left(), sending)).await,
            false => Ok(sending.await),
        };
        let mut answer =
            match sent.unwrap_or_else(|_| Err(AskError::unsent(BackendError::timed_out()))) {
                Ok(answer) => answer,
                Err(AskError::Closed) => break Refusal::Closed,
                Err(AskError::Failed { error, doubtful: may_have_run }) => {
                    doubtful |= may_have_run;
                    break Refusal::Error(error);
                }
            };
        doubtful |= answer.doubtful;
        answer.doubtful = doubtful;
        match PushReply::decode(&answer.reply) {
            Ok(PushReply::TooEarly) => {}
            Ok(PushReply::Added | PushReply::Known) | Err(_) => {
                // A failover may lose the job, and the next one must not take its place.
                if let Some(error) = &answer.unconfirmed {
                    place.end_in_doubt(Refusal::Error(error.clone()));
                }
                return Ok(answer);
            }
            Ok(_) => break Refusal::Reply(answer.reply),
        }
        let until =
            if doubtful { place.began } else { *give_up.get_or_insert_with(now) }.plus(MAX_WAIT);
        match timeout(until.left(), place.turn()).await {
            Ok(Ok(before)) if !until.passed() => after = before,
            Ok(Err(refusal)) => break refusal,
            Ok(Ok(_)) | Err(_) => {
                let why = "an earlier push of this task for the key has not ended, or is not being polled";
                break Refusal::Error(BackendError::new(BackendErrorKind::Unreachable, why));
            }
        }
    };
    match doubtful {
        true => place.end_in_doubt(refusal.clone()),
        false => place.fail(&refusal),
    }
    match refusal {
        Refusal::Reply(reply) => Ok(QueueAnswer { reply, doubtful, unconfirmed: None }),
        Refusal::Error(error) => Err(AskError::Failed { error, doubtful }),
        Refusal::Closed if doubtful => Err(AskError::Failed {
            error: BackendError::new(BackendErrorKind::Closed, ""),
            doubtful,
        }),
        Refusal::Closed => Err(AskError::Closed),
    }
}
