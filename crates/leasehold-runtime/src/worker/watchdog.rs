//! The watchdog, which renews the leases of the locks that a session holds.
//!
//! A lease expires so that a crashed holder frees its lock. A live holder must therefore keep renewing it, and a
//! session may have thousands of holds. Each hold is due after a third of its lease. `batches` groups the due holds by
//! destination, script and urgency, and `renew` sends each batch as one call, with a separate result per hold. A failed
//! renewal is retried with backoff until the hold's deadline. Then the hold is lost.
//!
//! - I2: a new deadline counts from when the call was sent, so it is never later than the server's.
//! - I3: a hold whose release has begun is left out of its batch.
//! - I18: batches are bounded, so no call blocks the server for long.
//! - I24: with a quarantine, renewals go through `quarantine.rs`, which has a majority of the servers confirm them.
//!
//! While a cluster moves a hash slot, it refuses a call with several keys if one is missing, and `:gone` usually is. Other
//! calls wait until the move has ended, but renewals can't. So the watchdog renews each hold alone, and names only the keys of
//! the hold. If that is refused too, the holds and `:notes` are at different nodes, and it names only the key with the holds.
//! The hold then lasts, but its note may expire, and with it re-entry and adoption.

use std::collections::HashMap;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_lua::Call;
use uuid::Uuid;

use crate::backend::{Failure, key_of};
use crate::clock::{Moment, now, sleep_towards};
use crate::error::BackendError;
use crate::event::Event;
use crate::handle::Core;
use crate::ops::Renewed;
use crate::options::whole_ms;
use crate::plan::Plan;
use crate::state::{Gate, HoldState, Run, Unconfirmed};
use crate::telemetry;

/// One call renews at most this many holds, which takes the server about a quarter of a millisecond.
pub(super) const MAX_BATCH_SIZE: usize = 128;

/// With no more than this left, a hold does not wait for a renewal permit: it needs time for two attempts.
const MIN_RENEWAL_MARGIN: Duration = Duration::from_secs(4);

/// A hold that is due for renewal.
pub(super) struct Renewal {
    state: Arc<HoldState>,
    run: Run,
    lease: Duration,
}

/// Groups the due holds into batches of one call each. Expired holds are reported as lost instead.
pub(super) fn batches(core: &Core, due: Vec<(Uuid, Run)>) -> Vec<Vec<Renewal>> {
    let mut renewals = Vec::with_capacity(due.len());
    for (uuid, run) in due {
        let Some(state) = core.acquisitions.held(uuid).filter(|state| state.lost().is_none())
        else {
            core.schedule.remove(&run.timer);
            continue;
        };
        state.must_stop(); // Tells a guard whose default limit is over.
        let Some(lease) = state.renewal_lease() else {
            run.next_at(state.next_due(Moment::NEVER));
            continue;
        };
        if !state.is_wanted() {
            run.next_soon(state.deadline());
            continue;
        }
        renewals.push(Renewal { state, run, lease });
    }
    // Holds with about the same time left share a call, because a call waits only as long as its most urgent hold can.
    renewals.sort_by_key(|renewal| renewal.state.deadline());
    let mut open_batches: HashMap<_, Vec<Renewal>> = HashMap::new();
    let mut full = Vec::new();
    for renewal in renewals {
        let plan = &renewal.state.plan;
        let left = renewal.state.deadline().left();
        let urgency = whole_ms(left).max(1).ilog2() / 2;
        let key_class = core.topology.key_class_of(plan.spec.key());
        let batch =
            open_batches.entry((key_class, plan.renew(1).script.name(), urgency)).or_default();
        batch.push(renewal);
        if batch.len() == MAX_BATCH_SIZE {
            full.push(std::mem::take(batch));
        }
    }
    full.extend(open_batches.into_values().filter(|batch| !batch.is_empty()));
    full
}

/// Sends a batch once, when it gets a permit or cannot wait any longer. Failed renewals are rescheduled with backoff.
pub(super) async fn renew(core: Arc<Core>, mut batch: Vec<Renewal>) {
    let Some(first) = batch.first() else { return };
    // The first hold is the most urgent. Stop waiting before it expires, because nothing else would report its loss.
    let max_wait = first.state.deadline().left().saturating_sub(MIN_RENEWAL_MARGIN);
    let acquiring = core.background.renewal_permit(first.state.plan.spec.key());
    let _permit = tokio::time::timeout(max_wait, acquiring).await;
    // During the wait, holds may have been lost or released. A release has removed its timer already.
    batch.retain(|Renewal { state, run, .. }| {
        let is_held = state.is_held();
        if state.known_loss().is_some() {
            core.schedule.remove(&run.timer);
        }
        is_held
    });
    if let Some(gate) = &core.gate {
        return drop(join_all(batch.iter().map(|it| renew_at_gate(&core, gate, it))).await);
    }
    match send(&core, &batch, Plan::renew).await {
        Ok(()) => {}
        // A slot migration may outlast a lease. Some holds may be at the new node already, so renew each separately.
        Err(failure) if failure.is_slot_moving() => {
            join_all(batch.iter().map(|renewal| renew_in_moving_slot(&core, renewal))).await;
        }
        // The session has just learned that these holds need separate calls.
        Err(_) if is_mixed(&core, batch.iter().map(|it| &*it.state)) => {
            for renewal in &batch {
                renewal.run.next_at(now());
            }
        }
        Err(failure) => {
            for renewal in &batch {
                failed(&core, renewal, failure.error.clone());
            }
        }
    }
}

/// Renews a hold during a slot migration. If its two keys are on different nodes, renews only the key that excludes
/// other clients, and not the key with the notes for operators.
async fn renew_in_moving_slot(core: &Core, renewal: &Renewal) {
    let alone = slice::from_ref(renewal);
    let mut sent = send(core, alone, Plan::renew_in_moving_slot).await;
    if sent.as_ref().is_err_and(Failure::is_slot_moving) {
        sent = send(core, alone, Plan::renew_without_notes).await;
    }
    if let Err(failure) = sent {
        failed(core, renewal, failure.error);
    }
}

/// I24: with a quarantine, a renewal counts only when a majority of the servers has confirmed it.
async fn renew_at_gate(core: &Core, gate: &Gate, renewal: &Renewal) {
    let Renewal { state, run, lease } = renewal;
    let asked = now();
    let confirmed = tokio::select! {
        biased;
        confirmed = gate.ask(state, state.allowed(*lease), false, Moment::NEVER) => confirmed,
        () = first_expiry(slice::from_ref(renewal)) => Err(Unconfirmed::Failed(Failure::timed_out())),
    };
    match confirmed {
        Ok(()) => succeeded(core, renewal, asked),
        Err(Unconfirmed::Gone) if state.known_loss().is_some() => core.schedule.remove(&run.timer),
        // The hold was released or is being replaced by another hold, which has removed its timer.
        Err(Unconfirmed::Gone) => {}
        Err(unconfirmed) => failed(core, renewal, unconfirmed.into_error()),
    }
}

/// Whether these holds must not share a call.
pub(super) fn is_mixed<'a>(core: &Core, holds: impl Iterator<Item = &'a HoldState>) -> bool {
    let mut classes = holds.map(|hold| core.topology.key_class_of(hold.plan.spec.key()));
    classes.next().is_some_and(|first| classes.any(|class| class != first))
}

/// Sends the renewals that `call_of` makes as one call, and acts on its answers.
async fn send(
    core: &Core,
    batch: &[Renewal],
    call_of: fn(&Plan, u64) -> Call,
) -> Result<(), Failure> {
    let lease_ms = |renewal: &Renewal| whole_ms(renewal.state.allowed(renewal.lease)).max(1);
    let leases: Vec<_> = batch.iter().map(lease_ms).collect();
    let sent = now();
    let mut calls =
        batch.iter().zip(&leases).map(|(it, lease_ms)| call_of(&it.state.plan, *lease_ms));
    let Some(mut call) = calls.next() else { return Ok(()) };
    for other in calls {
        call.join(&other);
    }
    core.counters.renewals.fetch_add(1, Ordering::Relaxed);
    let reply = tokio::select! {
        biased;
        reply = core.background.call(&call, call_timeout(batch, sent)) => reply,
        () = first_expiry(batch) => Err(Failure::timed_out()),
    };
    if let Err(failure) = &reply {
        core.note_failure(key_of(&call), failure);
    }
    let reply = reply?;
    let (_, answers) = Renewed::all(&reply, batch.len());
    for ((renewal, lease_ms), answer) in batch.iter().zip(leases).zip(answers) {
        match answer.apply(core, &renewal.state, sent, Duration::from_millis(lease_ms)) {
            Renewed::Held { .. } => succeeded(core, renewal, sent),
            Renewed::Lost(_) => core.schedule.remove(&renewal.run.timer),
            Renewed::Failed(failure) => failed(core, renewal, failure.error),
        }
    }
    Ok(())
}

/// Resolves when a hold of the batch has expired. That precedes the call's timeout only if the machine was suspended.
async fn first_expiry(batch: &[Renewal]) {
    let first = batch.iter().map(|renewal| renewal.state.deadline()).min().unwrap_or(Moment::NEVER);
    while !first.passed() {
        sleep_towards(first).await;
    }
}

/// Half of what the most urgent hold has left, so that a second and a third attempt are possible. No call waits
/// longer than the response timeout.
fn call_timeout(batch: &[Renewal], sent: Moment) -> Duration {
    let left = batch.iter().map(|renewal| renewal.state.deadline().since(sent)).min();
    (left.unwrap_or_default() / 2).max(Duration::from_millis(1))
}

fn failed(core: &Core, Renewal { state, run, .. }: &Renewal, cause: BackendError) {
    telemetry::renewal_failed(&state.plan.spec);
    let failures = state.renewal_failed();
    run.next_soon(state.deadline());
    if state.is_held() {
        let event = Event::RenewalFailed { name: state.plan.name().clone(), failures };
        core.warn(event, Some(state.plan.acquisition.trace), Some(cause));
    }
}

fn succeeded(core: &Core, Renewal { state, run, lease }: &Renewal, sent: Moment) {
    if lease.is_zero() {
        // This was the only renewal of a fixed lease.
        state.set_owes_renewal(false);
        return run.next_at(state.deadline());
    }
    let every = *lease / 3;
    let by = now().since(run.due);
    run.next_at(state.next_due(sent.plus(every)));
    let name = || state.plan.name().clone();
    telemetry::renewed(&state.plan.spec, by);
    if by > every {
        core.warn(Event::Late { name: name(), by }, Some(state.plan.acquisition.trace), None);
    }
    if core.settings.held_long_after.is_some_and(|age| state.reports_long(age)) {
        let held_for = now().since(state.since);
        core.events
            .emit_for(state.plan.acquisition.trace, &Event::HeldLong { name: name(), held_for });
    }
}
