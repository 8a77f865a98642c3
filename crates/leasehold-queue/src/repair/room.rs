//! Refuses a repair whose own writes could make Redis evict the jobs. All payloads share one key, so they would go together.

use leasehold_lua::queue::repair::{JobPage, START, Stray, stray};
use leasehold_runtime::{BackendError, BackendErrorKind};

use super::report::RepairError;
use super::steps::{needs, owner_of};
use crate::queue::JobQueue;

/// What a repair adds to Redis's memory if each job has a key of its own: the scripts, the replies, and three indexes that
/// each store every key. The test `repair::room` measures that.
const BASE_BYTES: u64 = 2_000_000;
const BYTES_PER_JOB: u64 = 400;
const BYTES_PER_KEY_BYTE: u64 = 4;

/// Redis evicts by samples, so it can choose the jobs well before all other data is gone. Under `allkeys-random`, no factor
/// is safe.
const SAFETY_FACTOR: u64 = 2;

const LONGEST_KEY: u64 = 512;

/// The jobs that a repair fetches from another node.
#[derive(Clone, Copy, Default)]
pub(super) struct Incoming {
    pub(super) jobs: u64,
    pub(super) bytes: u64,
    pub(super) longest_key: u64,
}

/// The repair of a healthy queue adds nothing to its indexes.
pub(super) async fn check_if_damaged(queue: &JobQueue) -> Result<(), RepairError> {
    match queue.status().await {
        Ok(status) if status.is_damaged => check(queue, Incoming::default()).await,
        // The next check names a missing permission.
        Err(error) if error.kind() != BackendErrorKind::NoPermission => Err(error.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Room is the free memory, and all data that Redis can evict instead of `:jobs`. A server that hides its numbers passes.
pub(super) async fn check(queue: &JobQueue, incoming: Incoming) -> Result<(), RepairError> {
    let owner = owner_of(queue);
    let Some(capacity) = owner.capacity_for_jobs().await? else {
        return Ok(());
    };
    let Some((jobs, bytes)) = owner.hash_size(queue.shared.calls.jobs_key()).await? else {
        return Ok(());
    };
    let room = capacity.saturating_sub(bytes);
    let require = |key_length: u64| {
        let per_job = BYTES_PER_JOB + BYTES_PER_KEY_BYTE * key_length.max(incoming.longest_key);
        let growth = BASE_BYTES + per_job * (jobs + incoming.jobs) + incoming.bytes;
        if room < SAFETY_FACTOR * growth { Err(RepairError::NoRoom) } else { Ok(()) }
    };
    require(0)?; // The sample takes some room too.
    if jobs == 0 { Ok(()) } else { require(longest_sampled_key(queue).await?) }
}

/// Reads one page of the stored jobs, which Redis returns in no particular order.
async fn longest_sampled_key(queue: &JobQueue) -> Result<u64, RepairError> {
    let scan = stray(queue.shared.calls.jobs_key(), Stray::Scan(START));
    let page = JobPage::decode(&needs("hscan", queue.ask(|_| scan).await)?);
    let jobs = page.map_err(BackendError::from)?.jobs;
    Ok(jobs.iter().map(|job| job.key.len() as u64).max().unwrap_or(LONGEST_KEY))
}
