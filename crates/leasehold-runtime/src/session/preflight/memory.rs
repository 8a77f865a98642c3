//! The preflight's estimate of the memory that fencing tokens take, extrapolated from one `SCAN` step and `DBSIZE`.
//!
//! A lock's token key outlives the release, until the session's `fence_memory` has passed. These keys add up if every
//! order or request has a lock name of its own.

use leasehold_lua::Reply;
use leasehold_lua::keys::LAYOUT;

use super::examined::{Examined, refusal};
use super::findings::Severity::{Good, Warning};
use super::findings::{Assessment, unknown};
use super::settings::Info;
use crate::error::BackendError;

/// The `COUNT` of the scan. `SCAN` returns keys in the order of their hashes, so its first step is a fair sample.
const SAMPLE_SIZE: &[u8] = b"1000";

/// The memory overhead of a key with an integer value and an expiry, excluding the key's name.
const BYTES_PER_KEY: u64 = 100;

/// Without `maxmemory`, tokens below this total size cause no warning, even if the server stores nothing else.
const MIN_REPORTED_BYTES: u64 = 16 << 20;

/// Warns if tokens take a quarter of `maxmemory`, or of the memory in use if there is no limit.
pub(super) async fn tokens(
    examined: Examined<'_>,
    info: &Info,
) -> Result<Assessment, BackendError> {
    let (count, bytes) = match estimate(examined).await {
        Ok(Some(estimate)) => estimate,
        Ok(None) => {
            return Ok(unknown("a cluster's SCAN gives no fair sample of the fencing tokens"));
        }
        Err(error) => {
            return Ok(unknown(format_args!("SCAN or DBSIZE fails: {}", refusal(error)?)));
        }
    };
    let threshold = match info.number("maxmemory").filter(|limit| *limit > 0) {
        Some(limit) => Some(limit / 4),
        None => info.number("used_memory").map(|used| (used / 4).max(MIN_REPORTED_BYTES)),
    };
    let found = format!("about {count} fencing tokens take {} kB", bytes / 1000);
    Ok(match threshold {
        None if bytes >= MIN_REPORTED_BYTES => {
            unknown(format_args!("{found}, but INFO does not say of how much"))
        }
        Some(threshold) if bytes >= threshold => {
            let remedy = "set a shorter fence_memory, or zero if you don't use the tokens";
            (Warning, format!("{found}, a quarter of the server's memory or more: {remedy}"))
        }
        Some(_) | None => (Good, found),
    })
}

/// How many tokens the server has, with any prefix, and how many bytes they take.
///
/// `None` if the sample is in the order of its hash slots, as in newer clusters. All tokens of a job queue or a group have one
/// hash slot, so such a sample can contain none of them, or nothing else.
async fn estimate(examined: Examined<'_>) -> Result<Option<(u64, u64)>, BackendError> {
    let scanned = examined.command(&[b"SCAN", b"0", b"COUNT", SAMPLE_SIZE]).await?;
    let size = examined.command(&[b"DBSIZE"]).await?;
    let unreadable = || BackendError::unexpected("the reply has an unknown layout");
    let (Reply::List(parts), Reply::Int(all)) = (scanned, size) else { return Err(unreadable()) };
    let [cursor, Reply::List(sample)] = &*parts else { return Err(unreadable()) };
    let topology = &examined.core.topology;
    let slot_of = |key: &Reply| if let Reply::Bytes(key) = key { topology.slot_of(key) } else { 0 };
    let has_all_keys = *cursor == Reply::Bytes(b"0".into());
    if topology.is_cluster() && !has_all_keys && sample.is_sorted_by_key(slot_of) {
        return Ok(None);
    }
    let sizes: Vec<_> = sample.iter().filter_map(size_of_token).collect();
    let scaled = |found: u64| found.saturating_mul(all.unsigned_abs()) / sample.len().max(1) as u64;
    Ok(Some((scaled(sizes.len() as u64), scaled(sizes.iter().sum()))))
}

fn size_of_token(key: &Reply) -> Option<u64> {
    let Reply::Bytes(key) = key else { return None };
    let is_ours = key.windows(LAYOUT.len()).any(|part| part == LAYOUT.as_bytes());
    (is_ours && key.ends_with(b":token")).then_some(key.len() as u64 + BYTES_PER_KEY)
}
