//! Limits on what a session does at a time. Each server has its own, so one that does not answer delays no other.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::backend::Address;
use crate::mutex::Mutex;

/// The turns of all servers.
pub(crate) struct Turns {
    /// How many there are for each server. A renewal may have to wait for as many calls.
    most: usize,
    servers: Mutex<HashMap<Address, Arc<Semaphore>>>,
}

/// A turn, which ends when it is dropped.
pub(crate) type Turn = Option<OwnedSemaphorePermit>;

impl Turns {
    pub(crate) fn for_calls() -> Self {
        Self { most: 256, servers: Mutex::default() }
    }

    /// Thousands of waiters give up when the server is slowest. They get fewer turns, so that renewals still pass.
    pub(crate) fn for_cancels() -> Self {
        Self { most: 64, servers: Mutex::default() }
    }

    /// Waits for a turn at this server. Callers get their turns in the order in which they came.
    pub(crate) async fn take(&self, server: Address) -> Turn {
        self.of(server).acquire_owned().await.ok() // Never closed.
    }

    pub(crate) fn are_taken(&self, server: &Address) -> bool {
        self.servers.lock().get(server).is_some_and(|turns| turns.available_permits() == 0)
    }

    fn of(&self, server: Address) -> Arc<Semaphore> {
        let mut servers = self.servers.lock();
        if !servers.contains_key(&server) {
            // Forget those that nobody uses, or former masters would pile up.
            servers.retain(|_, turns| Arc::strong_count(turns) > 1);
        }
        servers.entry(server).or_insert_with(|| Arc::new(Semaphore::new(self.most))).clone()
    }
}
