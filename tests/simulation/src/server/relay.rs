//! Carries published messages from one server to another: to a replica, or over the bus of a cluster.

use leasehold_testing::Bytes;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use super::Server;

/// A channel and a payload.
pub(super) type Message = (Bytes, Bytes);

/// Delivers messages in order. Dropping it loses those that are on their way.
#[derive(Debug)]
pub(super) struct Relay {
    /// No new message arrives before this time.
    pub(super) held_until: Instant,
    messages: mpsc::UnboundedSender<(Instant, Message)>,
    task: AbortHandle,
}

impl Relay {
    pub(super) fn to(receiver: Server) -> Self {
        let (messages, mut on_their_way) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            while let Some((arrives, message)) = on_their_way.recv().await {
                sleep_until(arrives).await;
                receiver.deliver(&message).await;
            }
        });
        Self { held_until: Instant::now(), messages, task: task.abort_handle() }
    }

    pub(super) fn send(&self, message: Message) {
        drop(self.messages.send((self.held_until, message)));
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}
