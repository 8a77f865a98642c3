//! Whether the server is fit for the session's quarantine.

use super::examined::{refusal, twice};
use super::findings::Severity::{Good, Note, Problem};
use super::findings::Verdict;
use crate::error::{BackendError, rounded};
use crate::handle::Core;
use crate::ops::{left_at, read_marker};

/// `None` if the session has no quarantine.
pub(super) async fn verdict(core: &Core) -> Result<Option<Verdict>, BackendError> {
    let Some(gate) = &core.gate else { return Ok(None) };
    let marker = match twice(|| read_marker(core, gate)).await {
        Ok(marker) => marker,
        Err(error) => return Ok(Some((Problem, refusal(error)?.to_string()))),
    };
    let (quarantine, left) = (gate.quarantine, left_at(gate.quarantine, marker, marker.now_us));
    let present = format!("{} of {} servers are there", marker.replicas + 1, quarantine.servers);
    Ok(Some(if marker.replicas < quarantine.replicas().into() {
        (Problem, format!("{present}, and nothing is granted or renewed without a majority"))
    } else if left.is_zero() {
        (
            Good,
            format!(
                "{present}; after a failover, a restart or an eviction, new holders wait for {:?}",
                quarantine.lease
            ),
        )
    } else {
        (Note, format!("{present}; nothing is granted for another {:?}", rounded(left)))
    }))
}
