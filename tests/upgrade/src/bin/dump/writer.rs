//! The sessions that store the records, and what they have learned about their holds.

use std::time::{Duration, Instant};

use leasehold::redis::{self, FromRedisValue, aio::MultiplexedConnection};
use leasehold::{FencingToken, LockOptions, Owner, Session, SessionBuilder};
use serde_json::{Map, Value, json};

use crate::servers::Servers;
use crate::{HOUR, MINUTE, Result};

pub(crate) struct Writer {
    /// The address of the server that is dumped.
    pub(crate) url: String,
    pub(crate) session: Session,
    /// Finds no Pub/Sub at the server.
    pub(crate) polling: Session,
    /// Sessions at the other two servers.
    pub(crate) others: [Session; 2],
    pub(crate) connection: MultiplexedConnection,
    /// The owners and tokens that the release has reported, by the name of their lock.
    pub(crate) holds: Map<String, Value>,
}

impl Writer {
    pub(crate) async fn connect(servers: &Servers) -> Result<Self> {
        let url = servers.url(0);
        Ok(Self {
            session: connect(&url).await?,
            polling: connect(&servers.url_without_pubsub()?).await?,
            others: [connect(&servers.url(1)).await?, connect(&servers.url(2)).await?],
            url,
            connection: servers.connection(0).await?,
            holds: Map::new(),
        })
    }

    pub(crate) fn note(&mut self, name: &str, owner: Option<&Owner>, token: Option<FencingToken>) {
        let hold = json!({"owner": owner.map(Owner::as_str), "token": token.map(|it| it.get())});
        self.holds.insert(name.into(), hold);
    }

    /// Runs a command on one key. The key comes without the prefix and the layout.
    pub(crate) async fn query<T: FromRedisValue>(&self, command: &str, key: &str) -> Result<T> {
        let mut command = redis::cmd(command);
        Ok(command.arg(format!("app:lh1:{key}")).query_async(&mut self.connection.clone()).await?)
    }

    /// Waits until a command such as `ZCARD` returns this number.
    pub(crate) async fn until_reply(&self, command: &str, key: &str, reply: u32) -> Result {
        let description = format!("{command} {key} is {reply}");
        until(&description, async || Ok(self.query::<u32>(command, key).await? == reply)).await
    }
}

/// Holds and waiters last for an hour, so that no test depends on the speed of its machine.
pub(crate) fn builder(url: &str) -> Result<SessionBuilder> {
    let builder = Session::builder(url)?.prefix("app:");
    Ok(builder.response_timeout(MINUTE).grant_lease(HOUR).waiter_deadline(HOUR))
}

pub(crate) async fn connect(url: &str) -> Result<Session> {
    Ok(builder(url)?.connect().await?)
}

/// The label ends with the separator of the stored formats.
pub(crate) fn options(label: &str) -> LockOptions {
    LockOptions::default().lease(HOUR).hold_at_most(24 * HOUR).label(format!("{label} é|"))
}

/// Leaves a guard or a session as it is until the process ends.
pub(crate) fn keep<T>(value: T) {
    std::mem::forget(value);
}

pub(crate) async fn until(
    description: &str,
    mut holds: impl AsyncFnMut() -> Result<bool>,
) -> Result {
    let begin = Instant::now();
    while !holds().await? {
        if begin.elapsed() > MINUTE / 2 {
            return Err(format!("timed out before {description}").into());
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}
