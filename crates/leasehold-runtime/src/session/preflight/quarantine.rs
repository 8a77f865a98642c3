//! The preflight's check of the option `quarantine`: whether locks can be granted now, and if not, why.
//!
//! With that option, a majority of the servers has to confirm each grant. And after any event that may have lost data,
//! such as a restart, nothing is granted for the longest lease. A key in Redis, the marker, records when and why the
//! latest such period began.

use std::time::Duration;

use super::examined::refusal;
use super::findings::Assessment;
use super::findings::Severity::{Good, Note, Problem};
use crate::error::{BackendError, rounded};
use crate::handle::Core;
use crate::ops::{Replies, left_at, read_marker};

/// Reads the marker and assesses it. Returns `None` if the session has no quarantine.
pub(super) async fn assess(core: &Core) -> Result<Option<Assessment>, BackendError> {
    let Some(gate) = &core.gate else { return Ok(None) };
    let Replies { marker, past, replicas, .. } = match read_marker(core, gate, true).await {
        Ok(reply) => reply,
        Err(failure) => return Ok(Some((Problem, refusal(failure.error)?.to_string()))),
    };
    let quarantine = gate.quarantine;
    let left = left_at(gate.quarantine, marker, marker.now_us);
    let present =
        format!("{} of {} servers are connected", marker.replicas + 1, quarantine.servers);
    let (cause, remedy) = explain(past.cause);
    let repeated_for = Duration::from_micros(marker.since_us.saturating_sub(past.first_us));
    Ok(Some(if replicas.unwrap_or(marker.replicas) < quarantine.replicas().into() {
        let text = "no majority confirms a write, so nothing is granted or renewed";
        (Problem, format!("{present}, but {text}"))
    } else if left.is_zero() {
        let text = "a failover, a restart or an eviction gives no second holder";
        (Good, format!("{present}; {text}, but new ones wait for {:?}", quarantine.lease))
    } else if repeated_for >= quarantine.lease * 3 / 2 {
        // `first_us` is the start of a series of quarantines that began less than 1.5 leases apart. So a series this
        // long has at least three.
        let text = format!("its quarantine has kept restarting for {:?}", rounded(repeated_for));
        (
            Problem,
            format!("{present}, but nothing is granted: {text}, last because {cause}; {remedy}"),
        )
    } else {
        (
            Note,
            format!(
                "{present}; nothing is granted for another {:?}, because {cause}",
                rounded(left)
            ),
        )
    }))
}

/// Returns the wording for the cause of a quarantine, and the remedy if that cause recurs.
fn explain(cause: Option<&str>) -> (&'static str, &'static str) {
    match cause {
        Some("restart") => ("of a restart", "the server's log shows why it restarts"),
        Some("promotion") => {
            ("of the promotion of a replica", "the sentinels' log shows why they fail over")
        }
        Some("eviction") => ("of an eviction", "set maxmemory-policy to noeviction"),
        Some("replica") => (
            "a replica has connected",
            "unless this is a rolling restart, stop the replica that keeps reconnecting, which the master's log names",
        ),
        Some(_) | None => (
            "the server is new or may have lost data",
            "look for a replica that keeps reconnecting, and for evictions and flushes",
        ),
    }
}
