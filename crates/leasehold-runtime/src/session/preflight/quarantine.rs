//! Whether the server is fit for the session's quarantine.

use super::examined::refusal;
use super::findings::Severity::{Good, Note, Problem};
use super::findings::Verdict;
use crate::error::{BackendError, rounded};
use crate::handle::Core;
use crate::ops::{Shown, left_at, look};

/// `None` if the session has no quarantine.
pub(super) async fn verdict(core: &Core) -> Result<Option<Verdict>, BackendError> {
    let Some(gate) = &core.gate else { return Ok(None) };
    let Shown { marker, replicas, .. } = match look(core, gate, true).await.map_err(|it| it.error) {
        Ok(shown) => shown,
        Err(error) => return Ok(Some((Problem, refusal(error)?.to_string()))),
    };
    let (quarantine, left) = (gate.quarantine, left_at(gate.quarantine, marker, marker.now_us));
    let present =
        format!("{} of {} servers are connected", marker.replicas + 1, quarantine.servers);
    Ok(Some(if replicas.unwrap_or(marker.replicas) < quarantine.replicas().into() {
        (
            Problem,
            format!(
                "{present}, but no majority confirms a write, so nothing is granted or renewed"
            ),
        )
    } else if left.is_zero() {
        (
            Good,
            format!(
                "{present}; a failover, a restart or an eviction gives no second holder, but new ones wait for {:?}",
                quarantine.lease
            ),
        )
    } else {
        (Note, format!("{present}; nothing is granted for another {:?}", rounded(left)))
    }))
}
