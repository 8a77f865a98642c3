//! Puts the session's holds back at a new master, or records that they are lost (I30).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::{StreamExt, stream};
use leasehold_lua::Acquisition;
use leasehold_lua::grace::{self, Claim};
use leasehold_lua::multi::Element;
use uuid::Uuid;

use super::master::Master;
use super::watchdog::is_mixed;
use crate::backend::{Arrival, Failure};
use crate::clock::Moment;
use crate::error::LostReason;
use crate::handle::Core;
use crate::ops::Renewed;
use crate::options::whole_ms;
use crate::state::HoldState;

/// I18: one call reclaims at most this many holds.
const MAX_BATCH_SIZE: usize = 40;

/// Keeps the server busy, and still lets the greetings of other sessions through.
const MAX_RECLAIMS_IN_FLIGHT: usize = 24;

/// Reclaims the holds that are not `answered` yet, the most urgent first. Returns whether all have their answer now.
pub(super) async fn all(
    master: Master<'_>,
    arrival: &Arrival,
    answered: &mut HashSet<Uuid>,
) -> bool {
    let mut holds = master.core.acquisitions.holds();
    holds.retain(|hold| {
        !answered.contains(&hold.plan.uuid())
            && arrival.shard.has(hold.plan.spec.key())
            && is_live(hold)
    });
    holds.sort_by_cached_key(|hold| hold.deadline());
    let expected = answered.len() + holds.len();
    let mut classes: HashMap<_, Vec<_>> = HashMap::new();
    for hold in holds {
        classes
            .entry(master.core.topology.key_class_of(hold.plan.spec.key()))
            .or_default()
            .push(hold);
    }
    let batches = classes.values().flat_map(|class| class.chunks(MAX_BATCH_SIZE));
    let calls: Vec<_> = batches.map(|batch| send(master, arrival, batch)).collect();
    answered.extend(stream::iter(calls).buffer_unordered(MAX_RECLAIMS_IN_FLIGHT).concat().await);
    answered.len() == expected
}

/// Ends the holds of a void arrival. Their guards release what the server has of them.
pub(super) fn give_up(master: Master<'_>, arrival: &Arrival) {
    for hold in master.core.acquisitions.holds() {
        if hold.since < arrival.settled && arrival.shard.has(hold.plan.spec.key()) {
            mark!("a holder had missed a master");
            hold.plan.make_void();
            hold.lose(LostReason::Expired);
        }
    }
    master.incarnation.forget(&master.core.topology.shards, arrival.number);
}

fn is_live(hold: &HoldState) -> bool {
    hold.lost().is_none() && !hold.deadline().passed()
}

/// Returns the holds that are back or lost. Their deadlines stay: only renewals move them.
async fn send(master: Master<'_>, arrival: &Arrival, batch: &[Arc<HoldState>]) -> Vec<Uuid> {
    let Master { core, server, incarnation } = master;
    let latest = incarnation.latest();
    let ends_ms = if latest.left_ms > 0 { latest.ends_ms } else { 0 };
    let call =
        grace::reclaim(batch.iter().map(|hold| claim(core, arrival, hold)), ends_ms, core.terms());
    let answers = core.background.call_at(server, &call).await.and_then(|reply| {
        let (restored_ms, renewal) = grace::read_reclaimed(&reply).map_err(Failure::unreadable)?;
        mark!(if restored_ms > 0, "a reclaim put a hold back");
        incarnation.restored(&core.topology.shards, arrival.number, restored_ms);
        Ok(Renewed::all(renewal, batch.len()).1)
    });
    let answers = answers.unwrap_or_else(|failure| vec![Renewed::Failed(failure); batch.len()]);
    let apply = |(hold, answer): (&Arc<HoldState>, Renewed)| {
        match answer {
            Renewed::Held { token, .. } => _ = hold.renewed(token, Moment::FIRST),
            Renewed::Lost(reason) => hold.lose(reason),
            Renewed::Failed(failure) if failure.is_transient() && !is_elsewhere(&failure) => {
                return None;
            }
            // The session has just learned that these holds need separate calls.
            Renewed::Failed(_) if is_mixed(core, batch.iter().map(|it| &**it)) => return None,
            Renewed::Failed(_) => {} // The next renewal decides.
        }
        Some(hold.plan.uuid())
    };
    batch.iter().zip(answers).filter_map(apply).collect()
}

/// Whether the hold's slot is moving, or has moved.
fn is_elsewhere(failure: &Failure) -> bool {
    matches!(failure.error.code(), "MOVED" | "ASK" | "TRYAGAIN")
}

/// I2: the hold has to last longer on the server than here.
fn claim<'a>(core: &Core, arrival: &Arrival, hold: &'a HoldState) -> Claim<'a> {
    let (plan, spec, left) = (&hold.plan, &hold.plan.spec, hold.deadline().left());
    let needed = (left + core.settings.drift.allowance(left)).max(plan.minimum_hold_left());
    let acquisition = Acquisition { lease_ms: whole_ms(needed) + 1, ..plan.acquisition.wire() };
    Claim {
        element: Element { verbs: spec.verbs, keys: spec.keys(), acquisition, limit: spec.limit },
        token: hold.token.get(),
        weight: hold.weight(),
        since_ms: arrival.anchor.time_ms(hold.since),
        is_adopted: plan.acquisition.is_adoption.load(Ordering::Relaxed),
    }
}
