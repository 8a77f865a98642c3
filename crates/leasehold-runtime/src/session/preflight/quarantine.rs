//! Whether the server is fit for the session's quarantine.

use super::examined::refusal;
use super::findings::Severity::{Good, Note, Problem};
use super::findings::Verdict;
use crate::error::{BackendError, rounded};
use crate::handle::Core;
use crate::ops::{Replies, left_at, read_marker};

/// `None` if the session has no quarantine.
pub(super) async fn verdict(core: &Core) -> Result<Option<Verdict>, BackendError> {
    let Some(gate) = &core.gate else { return Ok(None) };
    let Replies { marker, replicas, .. } = match read_marker(core, gate, true).await {
        Ok(reply) => reply,
        Err(failure) => return Ok(Some((Problem, refusal(failure.error)?.to_string()))),
    };
    let (quarantine, left) = (gate.quarantine, left_at(gate.quarantine, marker, marker.now_us));
    let present =
        format!("{} of {} servers are connected", marker.replicas + 1, quarantine.servers);
    Ok(Some(if replicas.unwrap_or(marker.replicas) < quarantine.replicas().into() {
        let text = "no majority confirms a write, so nothing is granted or renewed";
        (Problem, format!("{present}, but {text}"))
    } else if left.is_zero() {
        let text = "a failover, a restart or an eviction gives no second holder";
        (Good, format!("{present}; {text}, but new ones wait for {:?}", quarantine.lease))
    } else {
        (Note, format!("{present}; nothing is granted for another {:?}", rounded(left)))
    }))
}
