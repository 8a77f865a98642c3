//! The pipeline of a quarantine: renewals, a write, the wait for a majority, and then the marker (I24).

use std::time::Duration;

use leasehold_lua::quarantine::{self, LIFE_MS, Marker, Unfit};
use leasehold_lua::{Call, Reply, Words};

use crate::backend::{Failure, Step};
use crate::error::BackendErrorKind::{NoPermission, Unsupported};
use crate::event::Event;
use crate::handle::Core;
use crate::options::{Quarantine, whole_ms};
use crate::state::{Gate, Unconfirmed};

/// The reply to a pipeline.
pub(crate) struct Shown {
    /// One reply for each call.
    pub(crate) renewals: Vec<Reply>,
    /// How many replicas have followed the server since then. `None` if there was nothing to write.
    pub(crate) replicas: Option<u64>,
    pub(crate) marker: Marker,
}

/// Sends the pipeline once. It has to be answered `within` this time, and may use `wait` of that for the replicas.
pub(crate) async fn show(
    core: &Core,
    gate: &Gate,
    renewals: Vec<Call>,
    within: Duration,
    wait: Duration,
) -> Result<Shown, Failure> {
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
        steps.push(Step::Command(
            Words::new().with("WAIT").with_all([wanted, whole_ms(wait).max(1)]),
        ));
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
    Ok(Shown { renewals, replicas, marker })
}

/// Sends the pipeline without renewals, which proves nothing about any hold. Without `waits`, it asks no replicas.
pub(crate) async fn look(core: &Core, gate: &Gate, waits: bool) -> Result<Shown, Failure> {
    let within = core.settings.timeouts.response;
    let once = || {
        Box::pin(show(
            core,
            gate,
            Vec::new(),
            within,
            if waits { within / 2 } else { Duration::ZERO },
        ))
    };
    match once().await {
        // Servers close idle connections.
        Err(failure) if failure.needs_new_connection() => once().await,
        shown => shown,
    }
}

/// Whether a new guard could pass the gate. For calls that can't be undone if it does not.
pub(crate) async fn check_gate(core: &Core) -> Result<(), Unconfirmed> {
    let Some(gate) = &core.gate else { return Ok(()) };
    let Shown { marker, replicas, .. } =
        look(core, gate, true).await.map_err(Unconfirmed::Failed)?;
    match (left_at(gate.quarantine, marker, marker.now_us), replicas.unwrap_or_default()) {
        (left, _) if !left.is_zero() => Err(Unconfirmed::Young(left)),
        (_, replicas) if replicas < gate.quarantine.replicas().into() => {
            Err(Unconfirmed::TooFew(replicas))
        }
        _ => Ok(()),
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
