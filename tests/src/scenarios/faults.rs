//! Faults of a single client and its connections, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use leasehold_simulation::{ConnectionId, Loss};

use super::{Client, Rig};

impl Rig {
    /// Kills a client's process. Its connections close, and its locks are not released.
    pub fn kill(&self, client: &Client) {
        client.process().freeze();
        self.cut(client);
        self.forget(client);
    }

    /// Leaves a client out of the clean shutdown that ends the scenario. Its keys and subscriptions are still checked.
    pub fn forget(&self, client: &Client) {
        let mut clients = self.clients.lock().expect("no panic inside");
        clients.retain(|other| !Arc::ptr_eq(&other.0, &client.0));
    }

    /// Breaks all connections of a client. The client opens new ones.
    #[track_caller]
    pub fn cut(&self, client: &Client) {
        let connections = self.connections(client);
        assert!(!connections.is_empty(), "the client has no connection to break");
        for connection in connections {
            self.simulation().1.cut(connection);
        }
    }

    /// Interrupts the client's network for a while. Data that is sent in the meantime arrives afterwards.
    pub fn silence(&self, client: &Client, span: Duration) {
        self.simulation().1.silence_process(client.process().name(), span);
    }

    /// Loses the reply to the client's next script. The script still runs.
    #[track_caller]
    pub fn lose_reply(&self, client: &Client, loss: Loss) {
        self.simulation().1.lose_reply(client.process().name(), loss);
    }

    /// Loses the next message that is published to the client.
    #[track_caller]
    pub fn lose_message(&self, client: &Client) {
        self.simulation().1.lose_message(client.process().name());
    }

    /// The connections of a client.
    #[must_use]
    pub fn connections(&self, client: &Client) -> Vec<ConnectionId> {
        let (_, server) = self.simulation();
        let is_own =
            |id: &ConnectionId| server.process_of(*id).as_deref() == Some(client.process().name());
        server.connections().into_iter().filter(is_own).collect()
    }
}
