//! What the router sends besides scripts: greetings, plain commands and Pub/Sub. Each goes to the server that its caller names.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Reply;
use tokio::time::timeout;

use super::{Router, twice, unknown_master};
use crate::backend::address::Address;
use crate::backend::connect::not_connected_in_time;
use crate::backend::failure::Failure;
use crate::backend::subscription::{Receive, Subscription, SubscriptionEvent};

impl Router {
    /// Repeats the greeting of a master. A failure may mean that there is another one by now.
    pub(crate) async fn greet(&self, server: &Address, within: Duration) -> Result<(), Failure> {
        let greet = || self.at(server, |node| async move { node.greet(within).await });
        let greeted = twice(greet).await;
        if greeted.as_ref().is_err_and(Failure::is_transient) && !self.topology.is_one_server() {
            self.topology.doubt();
        }
        greeted
    }

    /// Sends a command that is not a script, and that may run [`twice`]. Takes one round trip.
    pub(crate) async fn command(
        &self,
        server: &Address,
        words: &[&[u8]],
    ) -> Result<Reply, Failure> {
        self.command_within(server, words, self.timeouts.response).await
    }

    /// The same with another timeout.
    pub(crate) async fn command_within(
        &self,
        server: &Address,
        words: &[&[u8]],
        within: Duration,
    ) -> Result<Reply, Failure> {
        twice(|| self.at(server, |node| async move { node.command(words, within).await })).await
    }

    /// Sends a [`command`](Self::command) of a lookup, which has only a connect timeout for connecting and the reply.
    pub(super) async fn query(&self, server: &Address, words: &[&[u8]]) -> Result<Reply, Failure> {
        let reply = timeout(self.timeouts.connect, self.command(server, words)).await;
        reply.unwrap_or_else(|_| {
            let endpoint = self.topology.connection_info(server).ok_or_else(unknown_master)?;
            Err(not_connected_in_time(&endpoint))
        })
    }

    /// Publishes a message, and returns how many subscribers have received it from this server. Takes one round trip.
    pub(crate) async fn publish(
        &self,
        server: &Address,
        channel: &[u8],
        message: &str,
    ) -> Result<i64, Failure> {
        let published = self.command(server, &[b"PUBLISH", channel, message.as_bytes()]).await;
        match published.map_err(Failure::of_pubsub)? {
            Reply::Int(receivers) => Ok(receivers),
            Reply::Nil | Reply::Bytes(_) | Reply::List(_) => Ok(0),
        }
    }

    /// Subscribes to a channel. See [`Subscription::open`].
    pub(crate) async fn subscribe(
        &self,
        server: &Address,
        channel: &[u8],
        receive: impl Fn(SubscriptionEvent) + Send + Sync + 'static,
    ) -> Result<Subscription, Failure> {
        let receive: Receive = Arc::new(receive);
        let open = |_| {
            let info = self.topology.connection_info(server);
            let receive = receive.clone();
            async move {
                let info = info.ok_or_else(unknown_master)?;
                Subscription::open(&info, channel, self.timeouts, receive).await
            }
        };
        Box::pin(self.at(server, open)).await
    }
}
