//! Subscribes to a session's *inbox*: the Pub/Sub channel on which scripts notify its waiters, as when they get a lock.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use futures_util::StreamExt;
use leasehold_lua::wire::Push;
use redis::{AsyncConnectionConfig, FromRedisValue, PushInfo, PushKind, RedisResult};
use tokio::time::timeout;

use super::connect::{Connected, Timeouts, connect, connect_pubsub};
use super::endpoint::Endpoint;
use super::failure::Failure;
use crate::simulation::JoinSet;

/// An open subscription. Dropping it closes its connection.
pub(crate) struct Subscription {
    /// Owns the connection.
    _task: JoinSet<()>,
}

/// Gets the events of a subscription.
pub(super) type Receive = Arc<dyn Fn(SubscriptionEvent) + Send + Sync>;

/// An event that a subscription reports.
pub(crate) enum SubscriptionEvent {
    Message(Push),
    /// The connection has ended, so messages get lost.
    Closed,
}

impl Subscription {
    /// Opens a connection and subscribes to `channel`. Returns when the server has accepted the subscription.
    ///
    /// `receive` runs inside the connection's driver, which delivers messages sooner than a task of its own would. It
    /// must not block.
    pub(super) async fn open(
        server: &Endpoint,
        channel: &[u8],
        timeouts: Timeouts,
        receive: Receive,
    ) -> Result<Self, Failure> {
        if !server.info.redis_settings().protocol().supports_resp3() {
            return Self::open_resp2(server, channel, timeouts, receive).await;
        }
        let expected: Arc<[u8]> = channel.into();
        let deliver = receive.clone();
        let on_push = move |push: PushInfo| {
            if let Some(event) = read(push, &expected) {
                deliver(event);
            }
            Ok::<_, Infallible>(())
        };
        let config = AsyncConnectionConfig::new().set_push_sender(on_push);
        let Connected { mut connection, revoked } =
            connect(server, timeouts.connect, config).await?;
        accepted(connection.subscribe(channel), timeouts).await?;
        Ok(Self::spawn(async move {
            revoked.cancelled().await;
            drop(connection);
            receive(SubscriptionEvent::Closed);
        }))
    }

    /// In RESP2 a message looks like a reply, so the client library has another kind of connection for it.
    async fn open_resp2(
        server: &Endpoint,
        channel: &[u8],
        timeouts: Timeouts,
        receive: Receive,
    ) -> Result<Self, Failure> {
        let Connected { mut connection, revoked } =
            connect_pubsub(server, timeouts.connect).await?;
        accepted(connection.subscribe(channel), timeouts).await?;
        Ok(Self::spawn(async move {
            let mut messages = pin!(connection.into_on_message().take_until(revoked.cancelled()));
            while let Some(message) = messages.next().await {
                if let Ok(push) = Push::decode(message.get_payload_bytes()) {
                    receive(SubscriptionEvent::Message(push));
                }
            }
            receive(SubscriptionEvent::Closed);
        }))
    }

    fn spawn(keeping: impl Future<Output = ()> + Send + 'static) -> Self {
        let mut task = JoinSet::new();
        task.spawn(keeping);
        Self { _task: task }
    }
}

async fn accepted(
    subscribing: impl Future<Output = RedisResult<()>>,
    timeouts: Timeouts,
) -> Result<(), Failure> {
    let subscribed = timeout(timeouts.response, subscribing).await;
    let subscribed = subscribed.map_err(|_| Failure::connecting_timed_out())?;
    subscribed.map_err(|error| Failure::from(error).of_pubsub())
}

/// Returns `None` for messages that are not from our scripts, because anybody may publish to the channel.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the client's enum is open; unknown kinds are ignored"
)]
fn read(push: PushInfo, expected: &[u8]) -> Option<SubscriptionEvent> {
    match push.kind {
        PushKind::Disconnection => Some(SubscriptionEvent::Closed),
        PushKind::Message => {
            let mut parts = push.data.into_iter();
            let channel = Vec::<u8>::from_redis_value(parts.next()?).ok()?;
            let payload = Vec::<u8>::from_redis_value(parts.next()?).ok()?;
            let message = (channel == expected).then(|| Push::decode(&payload).ok())?;
            message.map(SubscriptionEvent::Message)
        }
        _ => None,
    }
}
