//! Subscriptions, and messages that were published but not sent yet.

use std::collections::{BTreeMap, BTreeSet};

use crate::ConnectionId;
use crate::snapshot::Bytes;

/// The channels of one server.
#[derive(Debug, Default)]
pub(crate) struct Channels {
    subscribers: BTreeMap<Vec<u8>, BTreeSet<ConnectionId>>,
    published: Vec<Message>,
    /// Channels and payloads for replicas and other nodes. `None` if the server has none.
    for_peers: Option<Vec<(Bytes, Bytes)>>,
}

/// A message for one subscriber.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) to: ConnectionId,
    pub(crate) channel: Vec<u8>,
    pub(crate) payload: Vec<u8>,
}

impl Channels {
    pub(crate) fn subscribe(&mut self, connection: ConnectionId, channel: &[u8]) {
        self.subscribers.entry(channel.to_vec()).or_default().insert(connection);
    }

    pub(crate) fn unsubscribe(&mut self, connection: ConnectionId, channel: &[u8]) {
        if let Some(subscribers) = self.subscribers.get_mut(channel) {
            subscribers.remove(&connection);
            if subscribers.is_empty() {
                self.subscribers.remove(channel);
            }
        }
    }

    /// The channels that a connection is subscribed to.
    pub(crate) fn of(&self, connection: ConnectionId) -> Vec<Vec<u8>> {
        let subscribed = self.subscribers.iter().filter(|(_, all)| all.contains(&connection));
        subscribed.map(|(channel, _)| channel.clone()).collect()
    }

    pub(crate) fn count(&self, channel: &[u8]) -> usize {
        self.subscribers.get(channel).map_or(0, BTreeSet::len)
    }

    /// Returns how many subscribers will get the message.
    pub(crate) fn publish(&mut self, channel: &[u8], payload: &[u8]) -> usize {
        if let Some(messages) = &mut self.for_peers {
            messages.push((channel.into(), payload.into()));
        }
        self.deliver(channel, payload)
    }

    /// Like [`publish`](Self::publish), but only for the subscribers of this server.
    pub(crate) fn deliver(&mut self, channel: &[u8], payload: &[u8]) -> usize {
        let Some(subscribers) = self.subscribers.get(channel) else { return 0 };
        self.published.extend(subscribers.iter().map(|&to| Message {
            to,
            channel: channel.to_vec(),
            payload: payload.to_vec(),
        }));
        subscribers.len()
    }

    pub(crate) fn take_for_peers(&mut self) -> Vec<(Bytes, Bytes)> {
        self.for_peers.replace(Vec::new()).unwrap_or_default()
    }

    pub(crate) fn take_published(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.published)
    }
}
