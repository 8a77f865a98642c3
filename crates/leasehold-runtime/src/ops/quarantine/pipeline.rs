//! A confirmation is one pipeline: renewals, a write, the wait for a majority, and then the marker.

use std::time::Duration;

use leasehold_lua::quarantine::{self, LIFE_MS, Marker, Unfit};
use leasehold_lua::{Call, Reply, Words};

use crate::backend::{Failure, Step, twice};
use crate::error::BackendErrorKind::{NoPermission, Unsupported};
use crate::event::Event;
use crate::handle::Core;
use crate::options::{Quarantine, whole_ms};
use crate::state::Gate;

/// The replies to the steps of a pipeline.
pub(crate) struct Replies {
    /// One reply for each call.
    pub(crate) renewals: Vec<Reply>,
    /// How many replicas have followed the server since then. `None` if there was nothing to write.
    pub(crate) replicas: Option<u64>,
    pub(crate) marker: Marker,
}

/// Sends the pipeline once. It has to be answered `within` this time, and may use `wait` of that for the replicas.
pub(crate) async fn send_pipeline(
    core: &Core,
    gate: &Gate,
    renewals: Vec<Call>,
    within: Duration,
    wait: Duration,
) -> Result<Replies, Failure> {
    let Quarantine { servers, lease } = gate.quarantine;
    let (key, count) = (quarantine::key(&core.settings.prefix), renewals.len());
    if core.topology.is_mute_at(&key) && gate.was_fit() {
        // Lost messages look the same, and the inbox tests the server again soon.
        return Err(Failure::no_master("no messages arrive, so a proxy may hide several servers"));
    }
    if !core.topology.mixes_keys() {
        return Err(refusal(&Unfit::Cluster, &key));
    }
    let mut steps: Vec<_> = renewals.into_iter().map(Step::Script).collect();
    // The renewal of an extended hold writes nothing, and then `WAIT` would count replicas that have left long ago.
    steps.push(Step::Command(Words::new().with("PEXPIRE").with(&*key).with_all([LIFE_MS])));
    if servers > 1 {
        let wanted = if wait.is_zero() { 0 } else { gate.quarantine.replicas().into() };
        let words = Words::new().with("WAIT").with_all([wanted, whole_ms(wait).max(1)]);
        steps.push(Step::Command(words));
    }
    // It comes last, so that it shows a replica that has attached during the wait.
    steps.push(Step::Script(quarantine::read(&key, servers, whole_ms(lease))));
    let mut renewals =
        gate.router.in_order(&steps, within).await.map_err(|failure| explained(core, failure))?;
    let marker = Marker::decode(&renewals.pop().unwrap_or(Reply::Nil));
    let marker = marker.map_err(Failure::unreadable)?;
    let marker = marker.map_err(|unfit| refusal(&unfit, &key))?;
    let replicas = match *renewals.split_off(count.min(renewals.len())) {
        [Reply::Int(1), Reply::Int(replicas)] => Some(replicas.unsigned_abs()),
        [Reply::Int(1)] => Some(0),
        _ => None,
    };
    let left = left_at(gate.quarantine, marker, marker.now_us);
    if gate.saw_marker(marker.since_us, left) && !left.is_zero() {
        core.events.emit(&Event::Quarantined { left });
    }
    Ok(Replies { renewals, replicas, marker })
}

/// Sends the pipeline without renewals, which proves nothing about any hold. Without `waits`, it asks no replicas.
pub(crate) async fn read_marker(core: &Core, gate: &Gate, waits: bool) -> Result<Replies, Failure> {
    let within = core.settings.timeouts.response;
    let wait = if waits { within / 2 } else { Duration::ZERO };
    twice(|| send_pipeline(core, gate, Vec::new(), within, wait)).await
}

/// Checks that the server of a new session is fit, and begins its quarantine. Trouble that passes is left to the acquires.
pub(crate) async fn check_fitness(core: &Core) -> Result<(), Failure> {
    let Some(gate) = &core.gate else { return Ok(()) };
    match read_marker(core, gate, false).await {
        Err(failure) if !failure.transient => Err(failure),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// How much of the quarantine was left at this time of the server's clock.
pub(crate) fn left_at(quarantine: Quarantine, marker: Marker, at_us: u64) -> Duration {
    let age = Duration::from_micros(at_us.saturating_sub(marker.since_us));
    Duration::from_millis(whole_ms(quarantine.lease)).saturating_sub(age)
}

fn explained(core: &Core, mut failure: Failure) -> Failure {
    core.note_failure(&failure);
    let (kind, detail) = (failure.error.kind(), failure.error.detail());
    if matches!(kind, NoPermission | Unsupported) {
        let text =
            format!("{detail} (a quarantine needs INFO in scripts, and with several servers WAIT)");
        failure.error = crate::BackendError::new(kind, text);
    }
    failure
}

fn refusal(unfit: &Unfit, key: &[u8]) -> Failure {
    let why = match unfit {
        Unfit::Hidden(field) => format!("INFO does not show {field}, so a loss could go unnoticed; use another server"),
        Unfit::Cluster => "this address leads to a cluster, or to a proxy that may hide several servers; use a single master".into(),
        Unfit::Crowded(replicas) => format!("there are {} servers, which is more than were declared; declare all of them, or detach a replica", replicas + 1),
        Unfit::OtherNumbers(servers, lease_ms) => format!(
            "other processes have declared {servers} servers and a lease of {:?}; use these numbers, or stop those processes and delete the key {}",
            Duration::from_millis(*lease_ms),
            String::from_utf8_lossy(key)
        ),
    };
    Failure::unfit(&format!("no quarantine is possible: {why}"))
}
