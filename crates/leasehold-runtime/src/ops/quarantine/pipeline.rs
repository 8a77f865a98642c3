//! Sends a quarantine's *confirmation*, which proves that a majority of the servers has some holds (I24).
//!
//! The *marker* is a key that records when the server last may have lost data. It also stores the *numbers* that all processes
//! must agree on: the count of servers, N, and the longest lease.
//!
//! A *confirmation* is one pipeline on one connection, for any number of holds:
//!
//! 1. their renewals;
//! 2. if N is 4 or more, `quarantine/marker`, for its count of *attachments*: `sync_full` plus `sync_partial_ok`;
//! 3. `PEXPIRE` of the marker, because a renewal may have nothing to write, and `WAIT` would then count old
//!    acknowledgements;
//! 4. `WAIT` for N/2 replicas, rounded down, which with the master are a majority;
//! 5. `quarantine/marker`, which refuses on a replica. It comes last, so it sees a replica that has attached during the
//!    wait.
//!
//! `WAIT` counts links, not servers. A *link* is a replica's connection, as its master lists it. A replica can acknowledge the
//! write, lose its link without the master noticing, attach again and acknowledge once more. So if more than one replica has to
//! answer, a confirmation counts only if steps 2 and 5 show the same number of attachments. Otherwise it is repeated.
//!
//! With equal numbers, every link is older than the write. A replica gives up one link before it opens the next, so only its
//! latest link can have carried the write, and the links that `WAIT` has counted are different servers. One link needs no such
//! check, because it is one server. Comparing the markers would be too strict, because an eviction must fail no renewal.

use std::time::Duration;

use leasehold_lua::quarantine::{self, LIFE_MS, Marker, Past, Unfit};
use leasehold_lua::{Call, Reply, Words};

use crate::backend::{Failure, Step, twice};
use crate::clock::{now, sleep_until};
use crate::error::BackendErrorKind::{NoPermission, OutOfMemory, Unsupported};
use crate::error::Cause;
use crate::event::Event;
use crate::handle::Core;
use crate::options::{Quarantine, whole_ms};
use crate::state::Gate;

/// A dead link counts as a replica for up to 3 s. A master that has too many for longer than this really has them.
const DEAD_LINK_TIMEOUT: Duration = Duration::from_millis(3500);

/// The replies to the steps of a pipeline.
pub(crate) struct Replies {
    /// One reply for each call.
    pub(crate) renewals: Vec<Reply>,
    /// How many replicas have acknowledged the renewals. `None` if the count proves nothing: there was nothing to
    /// write, or a replica may have been counted twice.
    pub(crate) replicas: Option<u64>,
    pub(crate) marker: Marker,
    pub(crate) past: Past,
}

/// Sends the pipeline once. `within` is the timeout of the whole pipeline, and `wait` that of its `WAIT`.
pub(crate) async fn send_pipeline(
    core: &Core,
    gate: &Gate,
    renewals: Vec<Call>,
    within: Duration,
    wait: Duration,
) -> Result<Replies, Failure> {
    let Quarantine { servers, lease } = gate.quarantine;
    let key = quarantine::key(&core.settings.prefix);
    let count = renewals.len();
    let read = gate.begin_read(quarantine::read(&key, servers, whole_ms(lease)));
    check_single_server(core, gate, &key, count > 0)?;
    if let Some(other_lease) = gate.other_lease() {
        Box::pin(defer_to_others(gate, &key, other_lease, within)).await?;
    }
    let wanted = if wait.is_zero() { 0 } else { gate.quarantine.replicas().into() };
    let mut steps: Vec<_> = renewals.into_iter().map(Step::Script).collect();
    // `WAIT` counts links. They are different servers only if no replica attaches from here until its end.
    if wanted > 1 {
        steps.push(Step::Script(read.clone()));
    }
    // The renewal of an extended hold writes nothing, and then `WAIT` would count replicas that have left long ago.
    steps.push(Step::Command(Words::new().with("PEXPIRE").with(&*key).with_all([LIFE_MS])));
    if servers > 1 {
        steps.push(Step::Wait { replicas: wanted, timeout_ms: whole_ms(wait) });
    }
    // Read the marker last, so that it shows a replica that has attached during the wait.
    steps.push(Step::Script(read));
    let mut renewals = gate
        .router
        .pipeline_or_fail(&steps, within)
        .await
        .map_err(|failure| explained(core, failure))?;
    let (marker, past) = note_marker(core, gate, &renewals.pop().unwrap_or(Reply::Nil), &key)?;
    let has_same_links =
        |it: &Reply| Past::decode(it).is_ok_and(|it| it.attachments == past.attachments);
    let replicas = match &*renewals.split_off(count.min(renewals.len())) {
        [Reply::Int(1)] => Some(0),
        [Reply::Int(1), Reply::Int(links)] => Some(links.unsigned_abs()),
        [before, Reply::Int(1), Reply::Int(links)] if has_same_links(before) => {
            Some(links.unsigned_abs())
        }
        _ => None,
    };
    Ok(Replies { renewals, replicas, marker, past })
}

/// Fails if the address may hide several servers. The failure is transient if the session's next test of Pub/Sub may
/// succeed: the server was too full for it, or messages were only lost.
fn check_single_server(
    core: &Core,
    gate: &Gate,
    key: &[u8],
    has_holds: bool,
) -> Result<(), Failure> {
    let topology = &core.topology;
    match topology.abilities.why_mute(&topology.master_of(key)) {
        Some(why) if why.kind() == OutOfMemory => {
            if has_holds {
                core.inboxes.may_have_room.notify_one();
            }
            Err(Failure::new(why).because(Cause::Exhausted))
        }
        Some(_) if gate.was_fit() => {
            Err(Failure::no_master("no messages arrive, so a proxy may hide several servers"))
        }
        _ if topology.mixes_keys() => Ok(()),
        _ => Err(refusal(&Unfit::Cluster, key)),
    }
}

/// Keeps a session that was refused for its numbers from writing the first marker after a loss of data, which would lock
/// the other processes out. They read the marker three times per lease, so they are gone if it is missing for a whole one.
async fn defer_to_others(
    gate: &Gate,
    key: &[u8],
    other_lease: Duration,
    within: Duration,
) -> Result<(), Failure> {
    let read = [Step::Command(Words::new().with("HMGET").with(key).with("servers").with("lease"))];
    let replies = gate.router.pipeline_or_fail(&read, within).await;
    if replies.is_err() {
        gate.saw_outage();
    }
    let replies = replies?;
    let own = (gate.quarantine.servers.into(), whole_ms(gate.quarantine.lease));
    match declared_numbers(&replies) {
        Some(numbers) if numbers == own => Ok(()),
        Some((servers, lease_ms)) => {
            gate.saw_other_settings(Duration::from_millis(lease_ms));
            Err(refusal(&Unfit::OtherNumbers(servers, lease_ms), key))
        }
        None if gate.saw_no_marker() >= other_lease => Ok(()),
        None => Err(Failure::unsupported(&format!(
            "no quarantine is possible yet: other processes had declared other numbers, and have {other_lease:?} to declare them again"
        ))),
    }
}

/// The marker's fields `servers` and `lease`, if it exists.
fn declared_numbers(replies: &[Reply]) -> Option<(u64, u64)> {
    let [Reply::List(fields)] = replies else { return None };
    let [Reply::Bytes(servers), Reply::Bytes(lease_ms)] = &fields[..] else { return None };
    let number = |field: &[u8]| String::from_utf8_lossy(field).parse().ok();
    number(servers).zip(number(lease_ms))
}

/// Reads the reply of the marker's script, and reports a new quarantine.
fn note_marker(
    core: &Core,
    gate: &Gate,
    reply: &Reply,
    key: &[u8],
) -> Result<(Marker, Past), Failure> {
    let marker = Marker::decode(reply).map_err(Failure::unreadable)?;
    if let Err(Unfit::OtherNumbers(_, lease_ms)) = marker {
        gate.saw_other_settings(Duration::from_millis(lease_ms));
    }
    let marker = marker.map_err(|it| refusal(&it, key));
    if let Err(failure) = &marker {
        gate.saw_refusal(failure);
    }
    let marker = marker?;
    let past = Past::decode(reply).map_err(Failure::unreadable)?;
    let left = left_at(gate.quarantine, marker, marker.now_us);
    if gate.saw_marker(marker.since_us, left, past.clone()) && !left.is_zero() {
        core.events.emit(&Event::Quarantined { left });
        if let Some(cause) = past.cause {
            core.events.emit(&Event::QuarantineCause { cause });
        }
    }
    Ok((marker, past))
}

/// Sends the pipeline without renewals, which proves nothing about any hold. Without `waits`, it asks no replicas.
pub(crate) async fn read_marker(core: &Core, gate: &Gate, waits: bool) -> Result<Replies, Failure> {
    let within = core.settings.timeouts.response;
    let wait = if waits { within / 2 } else { Duration::ZERO };
    twice(|| send_pipeline(core, gate, Vec::new(), within, wait)).await
}

/// Checks that a new session's server supports a quarantine, and creates the marker if needed. Ignores transient
/// errors, which later acquires handle.
pub(crate) async fn check_fitness(core: &Core) -> Result<(), Failure> {
    let Some(gate) = &core.gate else { return Ok(()) };
    let until = now().plus(DEAD_LINK_TIMEOUT);
    loop {
        match read_marker(core, gate, false).await {
            Err(failure) if failure.error.is_crowded() && !until.passed() => {
                sleep_until(now().plus(DEAD_LINK_TIMEOUT / 10)).await;
            }
            Err(failure) if !failure.is_transient() => return Err(failure),
            Ok(_) | Err(_) => return Ok(()),
        }
    }
}

/// How much of the quarantine was left at this time of the server's clock.
pub(crate) fn left_at(quarantine: Quarantine, marker: Marker, at_us: u64) -> Duration {
    let age = Duration::from_micros(at_us.saturating_sub(marker.since_us));
    Duration::from_millis(whole_ms(quarantine.lease)).saturating_sub(age)
}

fn explained(core: &Core, mut failure: Failure) -> Failure {
    core.note_failure(b"", &failure);
    let detail = failure.error.detail();
    if matches!(failure.error.kind(), NoPermission | Unsupported) {
        let text =
            format!("{detail} (a quarantine needs INFO in scripts, and with several servers WAIT)");
        failure.error = failure.error.reworded(text);
    }
    failure
}

fn refusal(unfit: &Unfit, key: &[u8]) -> Failure {
    let why = match unfit {
        Unfit::Hidden(field) => format!("INFO does not show {field}, so a loss could go unnoticed; use another server"),
        Unfit::Cluster => "this address leads to a cluster, or to a proxy that may hide several servers; keep the locks on a single master of their own, or use a quorum lock".into(),
        Unfit::Crowded(replicas) => format!("there are {} servers, which is more than were declared; declare all of them, or detach a replica", replicas + 1),
        Unfit::OtherNumbers(servers, lease_ms) => format!(
            "other processes have declared {servers} servers and a lease of {:?}; use these numbers, or stop those processes and delete the key {}",
            Duration::from_millis(*lease_ms),
            String::from_utf8_lossy(key)
        ),
    };
    let cause = if matches!(unfit, Unfit::Crowded(_)) { Cause::Crowded } else { Cause::Other };
    Failure::unsupported(&format!("no quarantine is possible: {why}")).because(cause)
}
