//! Limits on what a session does at a time. Each server has its own, so one that does not answer delays no other.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::backend::Address;
use crate::mutex::Mutex;

/// How many turns there are for each server. A renewal may have to wait for as many calls.
const MAX_CALLS_PER_SERVER: usize = 256;

/// The turns of all servers.
#[derive(Default)]
pub(crate) struct CallLimits(Mutex<HashMap<Address, Arc<Semaphore>>>);

/// A turn, which ends when it is dropped.
pub(crate) type CallPermit = Option<OwnedSemaphorePermit>;

impl CallLimits {
    /// Waits for a turn at this server. Callers get their turns in the order in which they came.
    pub(crate) async fn take(&self, server: Address) -> CallPermit {
        self.take_many(server, 1).await
    }

    /// The same for something that counts as several.
    pub(crate) async fn take_many(&self, server: Address, count: u32) -> CallPermit {
        self.of(server).acquire_many_owned(count).await.ok() // Never closed.
    }

    pub(crate) fn are_taken(&self, server: &Address) -> bool {
        self.0.lock().get(server).is_some_and(|turns| turns.available_permits() == 0)
    }

    fn of(&self, server: Address) -> Arc<Semaphore> {
        let mut servers = self.0.lock();
        if !servers.contains_key(&server) {
            // Forget those that nobody uses, or former masters would pile up.
            servers.retain(|_, turns| Arc::strong_count(turns) > 1);
        }
        servers
            .entry(server)
            .or_insert_with(|| Arc::new(Semaphore::new(MAX_CALLS_PER_SERVER)))
            .clone()
    }
}
