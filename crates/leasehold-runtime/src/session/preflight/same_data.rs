//! The preflight's check that all connections to an address reach the same master.

use leasehold_lua::mutex::VERBS;

use super::examined::Examined;
use super::findings::Severity::Problem;
use super::findings::{Assessment, unknown};
use crate::error::BackendErrorKind;
use crate::ops::check_one_master;

/// Returns `None` if all connections see the lock, or if the session's own calls fail, which other checks report.
pub(super) async fn assess(examined: Examined<'_>) -> Option<Assessment> {
    let Examined { core, server } = examined;
    let keys = examined.lock(VERBS.kind);
    let checked = check_one_master(core, server, &core.background, &keys).await;
    examined.remove(&keys).await;
    let error = checked?.err()?;
    Some(match error.kind() == BackendErrorKind::SeveralMasters {
        true => (Problem, error.to_string()),
        false => {
            unknown(format!("whether all connections see the same data; a new one fails: {error}"))
        }
    })
}
