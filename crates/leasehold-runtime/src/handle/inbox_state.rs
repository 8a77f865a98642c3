//! What callers and the worker share about the inboxes, the session's Pub/Sub subscriptions.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::backend::{Address, Topology};
use crate::pruning_map::PruningMap;
use crate::state::{Expectation, InboxTable};
use crate::sync::Mutex;

/// From which masters messages arrive, and the reasons to test that again.
pub(crate) struct InboxState {
    topology: Arc<Topology>,
    pub(super) table: Mutex<InboxTable>,
    expectations: PruningMap<Address, Expectation>,
    /// Requests a test of the inboxes: messages seem to be missing on a live connection.
    pub(crate) doubted: Notify,
    /// Notified when a server that was too full for a subscription has accepted a write.
    pub(crate) may_have_room: Notify,
}

impl InboxState {
    pub(super) fn new(topology: &Arc<Topology>) -> Self {
        Self {
            topology: topology.clone(),
            table: Mutex::default(),
            expectations: PruningMap::default(),
            doubted: Notify::new(),
            may_have_room: Notify::new(),
        }
    }

    /// Whether messages arrive from the server of this key.
    pub(crate) fn is_up_for(&self, key: &[u8]) -> bool {
        let server = self.topology.master_of(key);
        self.table.lock().is_up(&server) && !self.topology.is_mute_at(key)
    }

    /// The masters from which messages arrive.
    pub(crate) fn heard_masters(&self) -> Vec<Address> {
        let mut masters = self.topology.masters();
        let table = self.table.lock();
        masters.retain(|master| table.is_up(master));
        masters
    }

    /// Records that a waiter for this key has queued and now depends on a message, or that one is missing.
    pub(crate) fn expect_message(&self, key: &[u8]) {
        if let Some(expectation) = self.expectations.get(&self.topology.master_of(key)) {
            expectation.begin();
        }
    }

    pub(crate) fn expectation_at(&self, server: &Address) -> Arc<Expectation> {
        self.expectations.get_or_insert_with(server, Arc::default)
    }
}
