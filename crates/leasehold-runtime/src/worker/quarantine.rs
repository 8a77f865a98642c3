//! Confirms the grants and renewals of a session with a quarantine (I24).
//!
//! A restart or a failover can lose a hold, so a single server's reply is not enough. This task takes all holds queued
//! in `state/quarantine.rs` and sends one pipeline, a *confirmation*. The pipeline renews them, awaits the replicas
//! with `WAIT`, and reads the *marker*: a key that stores when the server may last have lost data or gained a replica.
//!
//! - A hold's deadline moves only if a majority of the servers has its renewal.
//! - A new hold also needs a marker as old as the longest lease, so that any lost hold has expired.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_lua::{Call, Reply};

use super::watchdog::MAX_BATCH_SIZE;
use crate::backend::Failure;
use crate::clock::{Moment, now, sleep_until};
use crate::handle::Core;
use crate::ops::{Renewed, Replies, left_at, read_marker, send_pipeline};
use crate::options::whole_ms;
use crate::state::{ConfirmationRequest, Evidence, Gate, Unconfirmed};

/// One hold that is about to end leaves the confirmation of all others at least this long.
const MIN_CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(50);

/// However short the longest lease is, an idle session reads the marker no more often than this.
const MIN_MARKER_INTERVAL: Duration = Duration::from_millis(100);

/// Runs for as long as the session lasts. No confirmation waits for a read of the marker, which may get no reply.
pub(super) async fn serve(core: Arc<Core>) {
    let Some(gate) = &core.gate else { return };
    let confirming = async {
        loop {
            gate.wake_worker.notified().await;
            let requests = gate.take_waiting();
            if !requests.is_empty() {
                confirm(&core, gate, requests).await;
            }
        }
    };
    tokio::select! {
        biased;
        never = confirming => never,
        never = poll_marker(&core, gate) => never,
    }
}

/// Reads the marker after a reconnection and while the session is idle, so that a quarantine begins with its cause, and
/// not with the next acquire. The first read is left to the opening of the session.
async fn poll_marker(core: &Core, gate: &Gate) {
    let every = (gate.quarantine.lease / 3).max(MIN_MARKER_INTERVAL);
    let due = || gate.last_read().unwrap_or_else(now).plus(every);
    loop {
        tokio::select! {
            biased;
            () = core.came_back.notified() => gate.saw_replicas(None),
            () = sleep_until(due()) => if !due().passed() { continue },
        }
        // The next acquire reports a failure.
        drop(read_marker(core, gate, false).await);
    }
}

async fn confirm(core: &Core, gate: &Gate, requests: Vec<ConfirmationRequest>) {
    // Time out after half of what the most urgent hold has left, so that a retry is possible.
    let left = requests
        .iter()
        .map(|request| request.state.deadline().left())
        .min()
        .unwrap_or(Duration::MAX);
    let within = (left / 2).max(MIN_CONFIRMATION_TIMEOUT).min(core.settings.timeouts.response);
    // End `WAIT` before the last caller gives up, so that it learns that replicas are missing. The lower bound gives
    // healthy replicas time to acknowledge.
    let longest = requests.iter().map(|request| request.until.left()).max().unwrap_or_default();
    let wait = (within / 2).min((longest - longest / 4).max(MIN_CONFIRMATION_TIMEOUT / 2));
    let (calls, groups) = sort_into_calls(gate, requests);
    core.counters.renewals.fetch_add(calls.len() as u64, Ordering::Relaxed);
    let sent = now();
    let replies = send_pipeline(core, gate, calls, within, wait).await;
    let acknowledged = replies.as_ref().ok().and_then(|replies| replies.replicas);
    let too_few = acknowledged.filter(|count| *count < gate.quarantine.replicas().into());
    gate.saw_replicas(too_few);
    if too_few.is_some() {
        core.topology.doubt(); // The replicas may follow another server by now.
    }
    for (at, group) in groups.into_iter().enumerate() {
        let verdicts = match &replies {
            Ok(replies) => {
                let reply = replies.renewals.get(at).unwrap_or(&Reply::Nil);
                let (at_us, answers) = Renewed::all(reply, group.len());
                let confirmation = Confirmation { core, gate, replies, sent, at_us };
                let mut verdicts = Vec::with_capacity(group.len());
                for (request, answer) in group.iter().zip(answers) {
                    verdicts.push(confirmation.apply(request, answer));
                }
                verdicts
            }
            Err(failure) => vec![Err(Unconfirmed::Failed(failure.clone())); group.len()],
        };
        // A caller may have given up.
        for (request, verdict) in group.into_iter().zip(verdicts) {
            drop(request.reply.send(verdict));
        }
    }
}

/// Returns the calls, and the holds that each of them renews.
fn sort_into_calls(
    gate: &Gate,
    mut requests: Vec<ConfirmationRequest>,
) -> (Vec<Call>, Vec<Vec<ConfirmationRequest>>) {
    requests.sort_by_cached_key(|request| request.state.plan.renew(1).script.name());
    let mut calls: Vec<Call> = Vec::new();
    let mut groups: Vec<Vec<ConfirmationRequest>> = Vec::new();
    for request in requests {
        let call =
            request.state.plan.renew(whole_ms(request.lease.min(gate.quarantine.lease)).max(1));
        match calls.last_mut().zip(groups.last_mut()) {
            Some((last, group))
                if last.script.name() == call.script.name() && group.len() < MAX_BATCH_SIZE =>
            {
                last.join(&call);
                group.push(request);
            }
            Some(_) | None => {
                calls.push(call);
                groups.push(vec![request]);
            }
        }
    }
    (calls, groups)
}

/// A pipeline that was answered, and the server's time when one of its calls ran.
struct Confirmation<'a> {
    core: &'a Core,
    gate: &'a Gate,
    replies: &'a Replies,
    sent: Moment,
    at_us: u64,
}

impl Confirmation<'_> {
    fn apply(&self, request: &ConfirmationRequest, answer: Renewed) -> Result<(), Unconfirmed> {
        let quarantine = self.gate.quarantine;
        let (token, left_ms) = match answer {
            Renewed::Held { token, left_ms } => (token, left_ms),
            Renewed::Lost(reason) => {
                request.state.lose(reason);
                return Err(Unconfirmed::Gone);
            }
            Renewed::Failed(failure) => return Err(Unconfirmed::Failed(failure)),
        };
        let left = left_at(quarantine, self.replies.marker, self.at_us);
        if request.is_new && !left.is_zero() {
            return Err(Unconfirmed::Young(left));
        }
        // Without a valid count, fail transiently. The retry will find a marker to write to, and count each replica
        // once.
        let replicas =
            self.replies.replicas.ok_or_else(|| Unconfirmed::Failed(Failure::timed_out()))?;
        if replicas < quarantine.replicas().into() {
            return Err(Unconfirmed::TooFew(replicas));
        }
        let deadline = self.core.deadline(self.sent, left_ms, request.lease.min(quarantine.lease));
        let evidence = if request.is_new { Evidence::Gate } else { Evidence::Majority };
        request
            .state
            .move_deadline(token, deadline, evidence)
            .then_some(())
            .ok_or(Unconfirmed::Gone)
    }
}
