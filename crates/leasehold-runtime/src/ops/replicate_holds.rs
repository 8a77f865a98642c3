//! The option `wait_replicas`: waits until replicas have acknowledged a hold.
//!
//! `WAIT` blocks its connection, and covers only that connection's writes. So acquires queue their requests by master,
//! and the worker serves them in batches on a separate connection: it renews each hold, and sends one `WAIT`. A renewal
//! that moves no deadline has written nothing, and is retried with a longer lease.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::hold::{Hold, attending};
use super::renewed::Renewed;
use crate::backend::Failure;
use crate::clock::{Backoff, now, sleep_until};
use crate::error::AcquireError;
use crate::handle::{Core, Task};
use crate::options::{Replicas, whole_ms};
use crate::state::{Acknowledged, ReplicaWaiters, ReplicationRequest};

/// Waits until enough replicas have acknowledged the hold, as its options require, or until it is lost.
pub(crate) async fn replicated(hold: &Hold) -> Result<(), AcquireError> {
    let state = &hold.state;
    let Some(wanted) = state.plan.options().replicas else { return Ok(()) };
    tokio::select! {
        biased;
        () = state.ended.cancelled() => {}
        answer = attending(slice::from_ref(hold), await_replicas(hold, wanted)) => answer?,
    }
    state
        .must_stop()
        .map_or(Ok(()), |reason| Err(AcquireError::lost(state.plan.name().clone(), reason)))
}

/// Returns `Ok` also if the hold is lost. This takes two round trips: a renewal, because `WAIT` needs something that
/// this connection has written, and the `WAIT` itself.
async fn await_replicas(hold: &Hold, wanted: Replicas) -> Result<(), AcquireError> {
    let core = &hold.session.core;
    let state = &hold.state;
    let until = now().plus(wanted.within).plus(core.settings.timeouts.response);
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(200));
    let mut left_ms = 0;
    let name = state.plan.name().clone();
    loop {
        // The slot may have moved since the last attempt.
        let server = core.topology.master_of(state.plan.spec.key());
        let waiters = core.replication.at(server, wanted, || core.router_for(wanted));
        // The worker sends the batch, so that no caller depends on another caller being polled. The request waits for
        // at most two batches, each with its timeout: the batch in flight, and its own.
        let (reply, replied) = oneshot::channel();
        waiters.waiting.lock().push(ReplicationRequest { state: state.clone(), left_ms, reply });
        hold.session.give(Task::Run(Box::pin(serve(core.clone(), waiters.clone()))));
        // Only a shutdown ends the worker's task early, and that ends the hold too.
        let failure = match replied.await.unwrap_or_else(|_| Err(Failure::timed_out())) {
            Ok(Acknowledged::By(acknowledged)) if acknowledged < u64::from(wanted.count) => {
                let wanted = wanted.count;
                return Err(AcquireError::NotReplicated { name, wanted, acknowledged });
            }
            Ok(Acknowledged::By(_) | Acknowledged::Lost) => return Ok(()),
            Ok(Acknowledged::Unchanged { left_ms: more }) => {
                left_ms = more;
                Failure::timed_out()
            }
            Err(failure) => failure,
        };
        let resume = now().plus(backoff.next_delay());
        if !failure.is_transient() || resume >= until {
            return Err(AcquireError::Backend { name, source: failure.error });
        }
        sleep_until(resume).await;
    }
}

/// Waits for the previous batch to finish, and then sends all waiting requests as one batch.
async fn serve(core: Arc<Core>, waiters: Arc<ReplicaWaiters<ReplicationRequest>>) {
    let _permit = waiters.send_lock.lock().await;
    let mut batch = waiters.take_waiting();
    batch.retain(|request| !request.reply.is_closed());
    let wanted = waiters.wanted;
    if batch.is_empty() {
        return;
    }
    let lease_ms: Vec<_> = batch.iter().map(lease_ms).collect();
    let renewal = |(request, ms): (&ReplicationRequest, &u64)| request.state.plan.renew(*ms);
    let calls: Vec<_> = batch.iter().zip(&lease_ms).map(renewal).collect();
    let sent = now();
    let wait_ms = whole_ms(wanted.within);
    let router = &waiters.router;
    let answer = router.send_then_wait(&waiters.server, &calls, wanted.count, wait_ms).await;
    let (replies, replicas) = answer.unwrap_or_else(|failure| (vec![Err(failure); batch.len()], 0));
    for ((request, asked_ms), reply) in batch.into_iter().zip(lease_ms).zip(replies) {
        let state = &request.state;
        let lease = request.state.plan.options().lease;
        let renewed = reply.map_or_else(Renewed::Failed, |reply| Renewed::one(&reply));
        let answer = match renewed.apply(&core, state, sent, lease) {
            Renewed::Held { left_ms, .. } if left_ms <= asked_ms => Ok(Acknowledged::By(replicas)),
            Renewed::Held { left_ms, .. } => Ok(Acknowledged::Unchanged { left_ms }),
            Renewed::Lost(_) => Ok(Acknowledged::Lost),
            Renewed::Failed(failure) => Err(failure),
        };
        if let Err(failure) = &answer {
            core.note_failure(state.plan.spec.key(), failure);
        }
        // If nobody receives it, the acquire was dropped, and the hold is released.
        drop(request.reply.send(answer));
    }
}

/// The lease to request: at least a millisecond more than the hold is known to have left, so that Redis writes.
fn lease_ms(request: &ReplicationRequest) -> u64 {
    let lease = request.state.allowed(request.state.plan.options().lease);
    whole_ms(lease).max(request.left_ms).saturating_add(1)
}
