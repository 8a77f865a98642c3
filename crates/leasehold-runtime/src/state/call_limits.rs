//! Limits on what a session does at a time. Each server has its own, so one that does not answer delays no other.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::backend::Address;
use crate::pruning_map::PruningMap;

/// How many turns there are for each server. A renewal may have to wait for as many calls.
const MAX_CALLS_PER_SERVER: usize = 256;

/// The turns of all servers.
#[derive(Default)]
pub(crate) struct CallLimits(PruningMap<Address, Semaphore>);

/// A turn, which ends when it is dropped.
pub(crate) type CallPermit = Option<OwnedSemaphorePermit>;

impl CallLimits {
    /// Waits for a turn at this server. Callers get their turns in the order in which they came.
    pub(crate) async fn take(&self, server: Address) -> CallPermit {
        self.take_many(server, 1).await
    }

    /// The same for something that counts as several.
    pub(crate) async fn take_many(&self, server: Address, count: u32) -> CallPermit {
        self.of(&server).acquire_many_owned(count).await.ok() // Never closed.
    }

    pub(crate) fn are_taken(&self, server: &Address) -> bool {
        self.0.get(server).is_some_and(|turns| turns.available_permits() == 0)
    }

    fn of(&self, server: &Address) -> Arc<Semaphore> {
        self.0.get_or_insert_with(server, || Arc::new(Semaphore::new(MAX_CALLS_PER_SERVER)))
    }
}
