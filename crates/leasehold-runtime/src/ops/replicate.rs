//! Waiting until replicas have confirmed a hold.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Reply;

use super::extend::read_renewal;
use super::hold::{Hold, attending};
use crate::backend::{Failure, Router, Timeouts};
use crate::clock::{Backoff, Moment, now, sleep_until};
use crate::error::{AcquireError, LostReason};
use crate::handle::{Core, Task};
use crate::options::{Replicas, whole_ms};
use crate::state::{Confirmations, Confirmed, HoldState, Request};

/// Waits until enough replicas have confirmed the hold, as its options require, or until it is lost.
pub(crate) async fn replicated(hold: &Hold) -> Result<(), AcquireError> {
    let state = &hold.state;
    let Some(wanted) = state.plan.options().replicas else { return Ok(()) };
    tokio::select! {
        biased;
        () = state.ended.cancelled() => {}
        confirmed = attending(slice::from_ref(hold), confirm(hold, wanted)) => match confirmed? {
            true if state.is_held() => return Ok(()),
            _ => {}
        },
    }
    let name = state.plan.name().clone();
    Err(match state.known_loss() {
        Some(LostReason::Shutdown) => AcquireError::Closed { name },
        _ => AcquireError::ValidityTooShort { name, remaining: Duration::ZERO },
    })
}

/// Returns whether the server still has the hold. This takes two round trips: a renewal, because `WAIT` needs something
/// that this connection has written, and the `WAIT` itself.
async fn confirm(hold: &Hold, wanted: Replicas) -> Result<bool, AcquireError> {
    let (core, state) = (&hold.session.core, &hold.state);
    let server = core.topology.master_of(state.plan.spec.key());
    let confirmations = core.replication.at(server, wanted, || {
        let Timeouts { connect, response } = core.settings.timeouts;
        let response = response.saturating_add(wanted.within);
        Router::new(&core.topology, None, Timeouts { connect, response })
    });
    let until = now().plus(wanted.within).plus(core.settings.timeouts.response);
    let mut pauses = Backoff::new(Duration::from_millis(20), Duration::from_millis(200));
    let (mut left, name) = (Duration::ZERO, state.plan.name().clone());
    loop {
        let failure = match ask(&confirmations, hold, left).await {
            Ok(Confirmed::By(acknowledged)) if acknowledged < u64::from(wanted.count) => {
                let wanted = wanted.count;
                return Err(AcquireError::NotReplicated { name, wanted, acknowledged });
            }
            Ok(Confirmed::By(_)) => return Ok(true),
            Ok(Confirmed::Lost) => return Ok(false),
            Ok(Confirmed::Unwritten(more)) => {
                left = more;
                Failure::timed_out()
            }
            Err(failure) => failure,
        };
        let resume = now().plus(pauses.pause());
        if !failure.transient || resume >= until {
            return Err(AcquireError::Backend { name, source: failure.error });
        }
        sleep_until(resume).await;
    }
}

/// The worker asks the server, so that no caller depends on another one being polled. This takes two exchanges at most,
/// each with its timeout: the one that is under way, and the next one.
async fn ask(
    confirmations: &Arc<Confirmations>,
    hold: &Hold,
    left: Duration,
) -> Result<Confirmed, Failure> {
    let reply = confirmations.join(hold.state.clone(), left);
    let (core, confirmations) = (hold.session.core.clone(), confirmations.clone());
    hold.session.give(Task::Run(Box::pin(async move { serve(&core, &confirmations).await })));
    // Only a shutdown ends the worker's task early, and that ends the hold too.
    reply.await.unwrap_or_else(|_| Err(Failure::timed_out()))
}

/// The task that gets the turn asks for everybody who waits.
async fn serve(core: &Core, confirmations: &Confirmations) {
    let _turn = confirmations.turn.lock().await;
    let (batch, wanted) = (confirmations.take_waiting(), confirmations.wanted);
    if batch.is_empty() {
        return;
    }
    let lease_ms: Vec<_> = batch.iter().map(lease_ms).collect();
    let renewal = |(request, ms): (&Request, &u64)| request.state.plan.renew(*ms);
    let calls: Vec<_> = batch.iter().zip(&lease_ms).map(renewal).collect();
    let (sent, wait_ms, router) = (now(), whole_ms(wanted.within), &confirmations.router);
    let answer = router.replicate(&confirmations.server, &calls, wanted.count, wait_ms).await;
    let (replies, replicas) = match answer {
        Ok((replies, replicas)) => (replies, replicas),
        Err(failure) => (batch.iter().map(|_| Err(failure.clone())).collect(), 0),
    };
    for ((request, lease_ms), reply) in batch.into_iter().zip(lease_ms).zip(replies) {
        let state = &request.state;
        let confirmed = reply.and_then(|reply| read(core, state, sent, lease_ms, &reply, replicas));
        if let Err(failure) = &confirmed {
            core.note_failure(failure);
        }
        // If nobody receives it, the acquire was dropped, and the hold is released.
        drop(request.reply.send(confirmed));
    }
}

/// A millisecond more than the hold has left: there has to be something to write.
fn lease_ms(request: &Request) -> u64 {
    let lease = request.state.allowed(request.state.plan.options().lease);
    whole_ms(lease.max(request.left)).saturating_add(1)
}

fn read(
    core: &Core,
    state: &HoldState,
    sent: Moment,
    asked_ms: u64,
    reply: &Reply,
    replicas: u64,
) -> Result<Confirmed, Failure> {
    Ok(match read_renewal(reply).map_err(Failure::unreadable)? {
        Ok((token, left_ms)) => {
            if !state.renewed(token, core.deadline(sent, left_ms, state.plan.options().lease)) {
                Confirmed::Lost
            } else if left_ms > asked_ms {
                Confirmed::Unwritten(Duration::from_millis(left_ms))
            } else {
                Confirmed::By(replicas)
            }
        }
        Err(_) => Confirmed::Lost,
    })
}
